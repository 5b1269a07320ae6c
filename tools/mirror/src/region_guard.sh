#!/bin/sh
# Waits until the daemon has exited, and then removes a region from the kernel as soon as nothing uses it.
# The working directory is the kernel's `heartbeat`. Only builtins precede a reboot, because they wait for no disk.
region=$1 debug=$2 guards=$3 owner=$4 mode=$5 action=$6

# Whether a volume or a tool has locks that depend on this region.
has_locks() {
    pinned=0
    read -r pinned <"$debug/o2hb/$region/pinned"
    [ "$pinned" = 0 ] || return 0
    for domain in "$debug"/o2dlm/*/; do
        [ -d "$domain" ] || continue
        name=${domain%/} && name=${name##*/}
        [ "$mode" = global ] || [ "$name" = "$region" ] && return 0
        # A mounted volume without a region depends on all regions.
        [ ! -d "$name" ] && [ -d "$debug/ocfs2/$name" ] && return 0
    done
    return 1
}

# A mount or a tool that waits for this region's nodes would continue without them.
has_waiter() {
    [ -d "$debug/ocfs2/$region" ] || grep -qs o2cb_cluster /proc/[0-9]*/stack
}

# Succeeds if nothing remains to be done.
finish() {
    current=
    read -r current <"$guards/owner"
    [ "${current:-$owner}" = "$owner" ] && [ -d "$region" ] || return 0
    has_locks && return 1
    [ "$action" = wait ] && has_waiter && return 1
    rmdir "$region" || [ ! -d "$region" ]
}

trap '' HUP INT TERM
read -r _
[ -d "$region" ] || exit 0

while true; do
    # A new daemon changes the owner, and then waits until no guard has such a file.
    true >"$guards/$$"
    finish && break
    if [ "$action" = reboot ]; then
        echo b >/proc/sysrq-trigger
        reboot -n -f
        echo "<2>uo2cb: the daemon died with region $region in use, and the host could not be rebooted; power it off" >/dev/kmsg
        break
    fi
    rm -f "$guards/$$"
    sleep 1
done
rm -f "$guards/$$"
