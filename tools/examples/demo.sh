#!/bin/sh
# Start a lab: a test cluster named c with the nodes n1, n2 and n3. Each node is
# a process that serves the same configfs tree as the o2cb kernel modules.
# `lab run N` runs a command on node N.
uo2cb lab up --nodes 3 --mode user
c=/sys/kernel/config/cluster/c; r=$c/heartbeat/R
uo2cb lab run 1 -- grep -r . $c/node/n1
# A heartbeat region tracks which nodes are up. On n1, `hold` keeps region R in
# use, as a mounted file system would, and prints every up/down event.
uo2cb lab run 1 -- uo2cb hold R &
# With the user heartbeat, a cluster stack reports that a node is up by creating
# a symlink to it in the region. It does so on every node. `ln` returns after
# the local consumers, such as `hold`, have received the event.
for n in 1 2 3; do uo2cb lab run $n -- ln -s $c/node/n1 $c/node/n2 $c/node/n3 $r/; done
uo2cb lab wait agreed R
uo2cb lab status
# The tree rejects invalid operations with the kernel's error codes, so the next
# five commands fail. They try to link n2 twice, link something that is not a
# node, create a file, remove a linked node, and remove a region that is in use.
! uo2cb lab run 1 -- ln -s $c/node/n2 $r/again
! uo2cb lab run 1 -- ln -s $c $r/
! uo2cb lab run 1 -- touch $r/file
! uo2cb lab run 1 -- rmdir $c/node/n3
! uo2cb lab run 1 -- rmdir $r
# n2 leaves the region: it removes all its symlinks, its own first. Then n1 and
# n3 remove their symlinks to n2. To rejoin, the steps run in reverse order.
uo2cb lab run 2 -- rm $r/n2 $r/n1 $r/n3
uo2cb lab run 1,3 -- rm $r/n2
uo2cb lab run 1,3 -- ln -s $c/node/n2 $r/
uo2cb lab run 2 -- ln -s $c/node/n3 $c/node/n1 $c/node/n2 $r/
uo2cb lab wait connected n2 --on 1
# n3 crashes. File systems would block on its locks until the cluster stack
# reports it as down, so n1 and n2 now remove their symlinks to n3.
uo2cb lab kill 3
uo2cb lab run 1,2 -- rm $r/n3
uo2cb lab wait agreed R
uo2cb lab status
# Stop `hold` to release the region, and shut the lab down.
kill $!; wait $!
uo2cb lab down
