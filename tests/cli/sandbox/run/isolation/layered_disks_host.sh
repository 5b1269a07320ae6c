# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that guest.rs sets up.
set -e

attach() {
    name=$1
    shift
    ln -s "$(losetup -f --show "$@")" "$name"
}

use() {
    mkfs.ext4 -q "$1"
    mkdir "$1.mount"
    mount "$1" "$1.mount"
}

modprobe -a dm_mod brd
truncate -s 4M stacked.img mapped.img parted.img spare.img named.img

ln -s /dev/ram0 disk
attach on-disk /dev/ram0
use on-disk

attach lower stacked.img
attach upper lower
use upper
attach alias stacked.img
attach on-alias alias

attach mapped mapped.img
dmsetup create --noudevsync map --table "0 8192 linear $(readlink mapped) 0"
ln -s /dev/dm-0 map
use map

attach parted -P parted.img
addpart parted 1 8 6000
addpart parted 2 7000 1000
ln -s "$(readlink parted)p1" first
ln -s "$(readlink parted)p2" second
use first

attach spare spare.img

attach named named.img
use named

./uo2cb run --share named.img --share parted "$@"
