#!/bin/sh -e
# Usage: files_on_4k_filesystem.sh DEVICE DIR UO2CB PORT
#
# Mounts a new file system on DIR, and uses files in it as heartbeat disks.
device=$1 dir=$2 uo2cb=$3 port=$4

mkfs.ext4 -q "$device"
mount "$device" "$dir"
cd "$dir"
mkdir tree lab
trap '"$uo2cb" umount tree; "$uo2cb" lab down --dir lab; cd /; umount "$dir"' EXIT

"$uo2cb" format shared
"$uo2cb" format small --block-bytes 512 2>&1 || test ! -e small

"$uo2cb" mount tree --nodes n=127.0.0.1:"$port" --local n --region R=shared
truncate -s 2M sparse
"$uo2cb" region start S sparse --start-block 1
"$uo2cb" status --json
"$uo2cb" dump shared

UO2CB_FALLBACK=force "$uo2cb" run --device sparse=sdx -- lsblk --pairs -o LOG-SEC /dev/sdx
"$uo2cb" lab up --nodes 2 --dir lab
