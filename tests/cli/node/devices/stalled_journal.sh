#!/bin/bash
# Usage: stalled_journal.sh UO2CB PORT
#
# Stalls the ext4 journal under one of a node's two disks. Succeeds if the heartbeats on the other disk continue.
uo2cb=$1
loops=()

clean_up() {
    set +e
    fsfreeze --unfreeze outer
    wait
    "$uo2cb" umount config
    umount --lazy inner outer
    losetup --detach "${loops[@]}"
}
trap clean_up EXIT

# Usage: slot IMAGE. Prints a checksum of n1's slot.
slot() {
    dd if="$1" bs=512 skip=2 count=1 status=none | cksum
}

wait_for_heartbeat() {
    local before deadline=$((SECONDS + 60))
    before=$(slot healthy)
    while [ "$(slot healthy)" = "$before" ]; do
        [ "$SECONDS" -lt "$deadline" ]
        sleep 0.2
    done
}

# The journal of `inner` is a file on `outer`, so freezing `outer` stalls only that journal.
mkdir outer inner
truncate -s 32M outer.img
truncate -s 64M inner.img
mkfs.ext4 -q outer.img
mount -o loop outer.img outer
truncate -s 2M outer/journal
loops+=("$(losetup --find --show outer/journal)")
loops+=("$(losetup --find --show inner.img)")
mke2fs -q -O journal_dev -b 1024 "${loops[0]}"
mkfs.ext4 -q -b 1024 -I 256 -N 12000 -J device="${loops[0]}" "${loops[1]}"
mount -o journal_path="${loops[0]}" "${loops[1]}" inner
mkdir inner/files
seq -f inner/files/%g 8000 | xargs touch

"$uo2cb" format healthy
"$uo2cb" format inner/stalled
sync -f inner
"$uo2cb" mount config --owner $$ --nodes "n1=127.0.0.1:$2" --local n1 --set dead_threshold=300 \
    --region H=healthy --region S=inner/stalled

# These updates fill the running transaction, so that the update of the image's mtime must wait.
fsfreeze --freeze outer
touch inner/files/* &
for _ in 1 2 3 4 5 6; do
    wait_for_heartbeat
done

# Otherwise the journal has not stalled.
kill -0 $!
