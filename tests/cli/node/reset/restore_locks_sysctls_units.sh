#!/bin/sh -e
# Takes a lock, changes sysctls and adds a unit. A reset must undo all three, and release the region.

state() {
    ls /dlm /run/systemd/system
    cd /proc/sys
    cat kernel/panic net/ipv4/ip_default_ttl kernel/hostname
}

before=$(state)
mkdir /dlm/R
exec 3> /dlm/R/lock
echo 77 | tee /proc/sys/kernel/panic /proc/sys/net/ipv4/ip_default_ttl /proc/sys/kernel/hostname
touch /run/systemd/system/new.service

uo2cb reset
test "$(state)" = "$before" || { echo "$before"; state; exit 1; } >&2
rmdir /sys/kernel/config/cluster/c/heartbeat/R
