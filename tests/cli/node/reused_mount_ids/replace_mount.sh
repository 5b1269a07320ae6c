#!/bin/sh
# Usage: replace_mount.sh UO2CB KEEP_COPY REPLACEMENT SIGNAL
#
# Unmounts the tree of a paused node, and mounts REPLACEMENT (tmpfs or node) in its place. Then ends the first node with
# SIGNAL, and prints what remains mounted. With KEEP_COPY=true, a bind mount keeps the first FUSE connection open.
set -eu
uo2cb=$1 keep_copy=$2 replacement=$3 signal=$4

mount_id() {
    awk -v point="$(pwd -P)/config" '$5 == point { print $1 }' /proc/self/mountinfo
}

"$uo2cb" mount config --foreground --heartbeat-mode user --log log &
node=$!
trap 'kill -KILL "$node" 2>/dev/null || true' EXIT
until "$uo2cb" status --mount config >/dev/null 2>&1; do kill -0 "$node" && sleep 0.1 || exit; done
first_id=$(mount_id)

if "$keep_copy"; then mkdir copy && mount --bind config copy; fi
kill -STOP "$node"
umount --no-canonicalize --internal-only --lazy "$(pwd -P)/config"
case $replacement in
tmpfs) mount -t tmpfs none config ;;
node) "$uo2cb" mount config --heartbeat-mode user --owner $$ >/dev/null ;;
esac
if [ "$(mount_id)" = "$first_id" ]; then touch reused; fi

kill "-$signal" "$node"
kill -CONT "$node"
wait "$node" || true
trap - EXIT
if [ -n "$(mount_id)" ]; then echo "$replacement"; else echo nothing; fi
