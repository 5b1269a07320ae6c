#!/bin/sh
# Start three nodes that write heartbeats to a shared disk (here, a file). A
# node is declared dead after it misses 31 heartbeats, which are 2 s apart.
# With --fast-clock, commands that wait skip idle time, so watch the timestamps.
# `dump` shows each node's slot on the disk. `watch` prints the up/down,
# connection and quorum events on n1.
uo2cb lab up --fast-clock --nodes 3 --set dead_threshold=31,idle_timeout_ms=30000
uo2cb dump lab/R.disk
uo2cb lab run 1 -- uo2cb watch &
# n3 crashes. The other nodes detect this when its slot stops changing.
uo2cb lab kill 3
uo2cb lab wait down n3
# n2 shuts down cleanly and records that in its slot, so n1 sees it as down at
# the next heartbeat.
uo2cb lab stop 2
uo2cb lab wait down n2
uo2cb dump lab/R.disk
# Stop `watch` and shut the lab down.
kill $!; wait $!
uo2cb lab down
