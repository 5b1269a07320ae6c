#!/bin/sh -e
# Usage: restore_modules_and_mounts.sh COMMANDS
#
# Runs COMMANDS, which must change the modules or the mounts. A reset must undo the change.

state() {
    lsmod | grep -E 'ocfs2|configfs' || true
    grep -E 'configfs|debugfs|dlmfs' /proc/mounts | sort
    ls /sys/kernel /sys/kernel/debug /sys/fs
}

before=$(state)
for _ in 1 2; do
    eval "$1"
    test "$(state)" != "$before"

    uo2cb reset
    test "$(state)" = "$before" || { echo "$before"; state; exit 1; } >&2
done
