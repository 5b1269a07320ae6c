#!/bin/bash
# Usage: stalled_overlay.sh UO2CB PORT
#
# Freezes the file system under an overlay with images. Succeeds if the heartbeats on a tmpfs continue. With this many
# images, some inodes of the two file systems have the same hash.
uo2cb=$1

clean_up() {
    set +e
    fsfreeze --unfreeze base
    "$uo2cb" umount config
    umount --lazy stalled base healthy
}
trap clean_up EXIT

mkdir base stalled healthy
truncate -s 32M base.img
mkfs.ext4 -q base.img
mount -o loop base.img base
mkdir base/{lower,upper,work}
mount -t overlay -o lowerdir=base/lower,upperdir=base/upper,workdir=base/work none stalled
mount -t tmpfs none healthy

regions=()
for number in {1..24}; do
    "$uo2cb" format "stalled/$number" --slots 8
    "$uo2cb" format "healthy/$number" --slots 8
    regions+=(--region "S$number=stalled/$number" --region "H$number=healthy/$number")
done
"$uo2cb" mount config --owner $$ --nodes "n1=127.0.0.1:$2" --local n1 --set dead_threshold=300 "${regions[@]}"

fsfreeze --freeze base
deadline=$((SECONDS + 60))
for _ in 1 2 3; do
    before=$(cksum healthy/*)
    while cksum healthy/* | grep -qxF "$before"; do
        [ "$SECONDS" -lt "$deadline" ]
        sleep 0.2
    done
done
