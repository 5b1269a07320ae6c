#!/bin/sh
# Start two nodes that share a heartbeat disk and are connected by a network.
# With --fast-clock, commands that wait skip idle time, so watch the timestamps.
uo2cb lab up --fast-clock --nodes 2 --net namespaces
uo2cb lab wait connected n2 --on 1
# Isolate n2 for 9 s. The connection times out, but it recovers before the
# quorum decision, so no node is fenced.
uo2cb lab partition 2; uo2cb lab sleep 9s; uo2cb lab heal
uo2cb lab wait quorum released
uo2cb lab status
# Isolate n2 permanently. In an even split, the half with the lowest node number
# survives, so n2 self-fences. After n2 has missed 7 disk heartbeats, n1 declares
# it dead and sends a down event to the file systems.
uo2cb lab partition 2
uo2cb lab wait fenced n2
uo2cb lab wait down n2
# Stop the lab. Its log has both partitions, the quorum decisions and the event.
uo2cb lab down --keep
uo2cb lab logs | sed -n '/fault:/,$p' | grep -E ' lab |n1 +o2quo|n2 +fenced|n2 .2. down'
