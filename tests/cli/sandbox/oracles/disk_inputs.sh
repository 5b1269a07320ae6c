#!/bin/sh
# Creates the files that the commands of disk.txt read. `old` is the content of the disk before each command.
set -eu
umask 022

head -c 8M /dev/urandom >old
mkswap --quiet old

: >empty
head -c 1M /dev/urandom >dense
head -c 9M /dev/urandom >large

truncate -s 6M sparse
for megabytes in 0 2 3; do
    head -c 64K /dev/urandom | dd of=sparse bs=1M seek="$megabytes" conv=notrunc status=none
done
qemu-img convert -O qcow2 sparse sparse.qcow2
zstd -qk sparse
xz -0k sparse
lz4 -q sparse sparse.lz4
tar --sparse -cf sparse.tar sparse

mke2fs -q ext2 6M >/dev/null
e2image -Q ext2 ext2.qcow2 2>/dev/null
chmod a+r ext2.qcow2

cp "$(command -v cp)" renamed-cp
cp "$(command -v qemu-img)" renamed-qemu-img

truncate -s 4M leading-hole
head -c 4K /dev/urandom >>leading-hole

head -c 64K /dev/urandom >trailing-hole
truncate -s 4M trailing-hole
