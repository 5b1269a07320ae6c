#!/bin/sh
# Prepares a real kernel for probe.pl: a one-node cluster that heartbeats on /dev/vda, and ocfs2_dlmfs on /dlm.
set -e
modprobe -a ocfs2_dlmfs ocfs2_stack_o2cb
mountpoint -q /sys/kernel/config || mount -t configfs none /sys/kernel/config
mkdir -p /dlm /sys/kernel/config/cluster/c/node/n1 /sys/kernel/config/cluster/c/heartbeat/R
mount -t ocfs2_dlmfs dlm /dlm
cd /sys/kernel/config/cluster/c
for setting in ipv4_address=127.0.0.1 ipv4_port=7777 num=1 local=1; do
    echo "${setting#*=}" >"node/n1/${setting%=*}"
done
for setting in block_bytes=512 start_block=1 blocks=255 dev=3; do
    echo "${setting#*=}" >"heartbeat/R/${setting%=*}" 3</dev/vda
done
