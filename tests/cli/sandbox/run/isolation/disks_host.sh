# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that disks.rs sets up.
set -e

truncate -s 4M used spare inner
mkfs.ext2 -q used
cp used inner
mkdir data m

mount -o loop used data
used=$(findmnt -n -o SOURCE data)
spare=$(losetup -f --show spare)
trap 'losetup -d "$spare"; uo lab down' EXIT
export used spare

# Bring up the loopback interface with SIOCSIFFLAGS.
perl -e 'socket S, 2, 2, 0; ioctl S, 0x8914, $up = pack "Z16 s x22", "lo", 1 or die $!'
uo lab up --nodes 1 --mode user --die-with-parent >/dev/null

run() { uo run -- sh -c "$*"; }
join() { uo lab run 1 --shared-namespaces -- sh -c "$*"; }

# Prints `detached` once the image `inner` has no loop device.
detached() {
    for _ in $(seq 600); do
        if [ -z "$(losetup -j inner)" ]; then
            echo detached
            break
        fi
        sleep 0.1
    done
}
