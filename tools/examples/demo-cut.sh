#!/bin/sh
# Start two nodes that share a heartbeat disk and are connected by a network.
# With --fast-clock, commands that wait skip idle time, so watch the timestamps.
# `watch` prints the up/down, connection and quorum events on n1.
uo2cb lab up --fast-clock --nodes 2 --net namespaces
uo2cb lab wait connected n2 --on 1
uo2cb lab run 1 -- uo2cb watch &
# Isolate n2 for 9 s. The connection times out, but it recovers before the
# quorum decision, so no node is fenced.
uo2cb lab partition 2; uo2cb lab sleep 9s; uo2cb lab heal
uo2cb lab wait quorum released
# Isolate n2 permanently. In an even split, the half with the lowest node number
# survives, so n2 self-fences. Like the kernel, n1 logs each idle timeout.
uo2cb lab partition 2
uo2cb lab wait fenced n2
# n1 keeps running. After n2 has missed 7 disk heartbeats, n1 declares it dead
# and sends a down event to the file systems.
uo2cb lab status
uo2cb lab wait down n2
# Stop `watch` and shut the lab down.
kill $!; wait $!
uo2cb lab down
