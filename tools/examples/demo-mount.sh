#!/bin/sh
# Start two VMs with unmodified kernels, and mount one OCFS2 volume on both.
uo2cb lab up --vm --nodes 2 --mode user --volume
# Both nodes append to the same file, so its lock moves back and forth.
write='until [ -e /mnt/enough ]; do hostname >>/mnt/log; sleep .1; done; echo ready'
uo2cb lab run 1 -- timeout 300 sh -c "$write" & work=$!
uo2cb lab run 2 -- sh -c "$write" &
uo2cb lab run 1 -- timeout 60 sh -c 'until grep -q n1 /mnt/log && grep -q n2 /mnt/log; do sleep .1; done; sort /mnt/log | uniq -c'
# Partition the nodes. Neither node has been reported as down, so a writer that
# needs a lock held by the other node blocks. It is still waiting after 10 s.
uo2cb lab partition 2; sleep 10
kill -0 $work && uo2cb lab run 1 -- uo2cb status | grep 'live nodes: 1, 2'
# Act as the cluster stack: fence n2, then remove its symlink from the region.
uo2cb lab kill 2
uo2cb lab run 1 -- sh -c 'rm /sys/kernel/config/cluster/c/heartbeat/*/n2'
# n1 replays the journal of n2, recovers its locks and resumes writing.
uo2cb lab run 1 -- timeout 120 touch /mnt/enough; wait $work
grep -ao 'Begin replay.*node 2.*' lab/n1.console
# Shut n1 down, which unmounts the volume, and verify the volume with fsck.
uo2cb lab stop 1
fsck.ocfs2 -fn lab/R.disk
uo2cb lab down
