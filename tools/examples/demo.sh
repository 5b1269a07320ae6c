#!/bin/sh
# Part 1: the user heartbeat, in which symlinks say which nodes are up.
# Start a lab: a test cluster named c with the nodes n1, n2 and n3. Each node is
# a process that serves the same configfs tree as the o2cb kernel modules.
uo2cb lab up --nodes 3 --mode user
c=/sys/kernel/config/cluster/c; r=$c/heartbeat/R
# A heartbeat region tracks which nodes are up. On n1, `hold` keeps region R in
# use, as a mounted file system would, and prints every up/down event.
uo2cb lab run 1 -- uo2cb hold R &
# A cluster stack reports that a node is up by creating a symlink to it in the
# region, on every node. `ln` returns after `hold` has received the event.
for n in 1 2 3; do uo2cb lab run $n -- ln -s $c/node/n1 $c/node/n2 $c/node/n3 $r/; done
uo2cb lab wait agreed R
# The tree rejects invalid operations with the kernel's error codes. These two
# commands try to link n2 twice, and to remove a region that is in use.
! uo2cb lab run 1 -- ln -s $c/node/n2 $r/again
! uo2cb lab run 1 -- rmdir $r
# n2 leaves the region: it removes all its symlinks, its own first. Then n3
# crashes. The stack reports each as down by removing the remaining symlinks.
uo2cb lab run 2 -- rm $r/n2 $r/n1 $r/n3
uo2cb lab run 1,3 -- rm $r/n2
uo2cb lab kill 3
uo2cb lab run 1 -- rm $r/n3
kill $!; wait $!
uo2cb lab down
# Part 2: the disk heartbeat, in which the nodes detect failures themselves.
# Every 2 s, each node writes its own slot on a shared disk (here, a file), and
# reads the others. --fast-clock skips idle time, so watch the timestamps.
uo2cb lab up --nodes 3 --fast-clock --set dead_threshold=31
uo2cb lab wait connected all
uo2cb lab run 1 -- uo2cb status | grep ' disk  '
uo2cb dump lab/R.disk
# n3 loses its disk. Its peers will soon declare it dead, so it must not write
# again: after 60 s without a heartbeat, it fences itself, which stops it.
uo2cb lab disk-fault 3 hang
uo2cb lab wait fenced n3
# The slot of n3 no longer changes. After 62 s, its peers declare it down. A
# file system could now safely recover its journal.
uo2cb lab wait down n3
uo2cb lab status
# The log shows that order: the disk hangs, n3 stops, and only then is it down.
uo2cb lab down --keep
uo2cb lab logs | grep -E 'n3 +(injected|fenced)|n1 +o2hb: node n3 .3. down'
