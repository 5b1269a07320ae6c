# shellcheck shell=dash disable=SC2154 # The test sets c, A and B.
# The functions that random_steps.rs calls in a guest. A volume is named A or B.

region() { if [ "$1" = A ]; then echo "$c/heartbeat/$A"; else echo "$c/heartbeat/$B"; fi; }

# Usage: up VOLUME NODE
up() { ln -s "$c/node/$2" "$(region "$1")"; }
down() { rm "$(region "$1")/$2"; }

# Usage: start_using VOLUME DEVICE WRITER. Repeats the mount until it succeeds, as an impatient stack would.
start_using() {
    mkdir -p "/$1"
    (
        up "$1" "$(hostname)"
        touch "/run/$1.linked"
        until mount.ocfs2 "$2" "/$1"; do sleep 2; done
        touch "/$1/shared"
        writer append "/$1/shared" "$3" 1000000 &
        echo $! >"/run/$1.pid"
    ) >/dev/kmsg 2>&1 &
}

unmount() {
    kill "$(cat "/run/$1.pid")"
    rm "/run/$1.pid" "/run/$1.linked"
    until umount "/$1" 2>/dev/null; do sleep 1; done
}

await_file() { until [ -e "$1" ]; do usleep 500000; done; }

kill_daemon() {
    killall -9 uo2cb
    while pidof uo2cb >/dev/null; do usleep 100000; done
}

dm() { dmsetup --noudevsync "$@"; }

# Puts each volume behind a device /dev/mapper/VOLUME, which `dm suspend` can stall.
map_disks() {
    dm create A --table "0 $(cat /sys/block/vda/size) linear /dev/vda 0"
    dm create B --table "0 $(cat /sys/block/vdb/size) linear /dev/vdb 0"
    dm mknodes
}
