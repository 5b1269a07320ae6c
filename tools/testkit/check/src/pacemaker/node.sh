#!/bin/bash
# Usage: node.sh DIR NUMBER [ROOT]
# Runs Corosync and Pacemaker with the configuration under test on one lab node. Mock agents record events in DIR/events.
run=$1 me=n$2 root=${3:-}
if [ -z "${LAB_OWN:-}" ]; then
    # Pacemaker reboots the host when it panics. To prevent that, drop CAP_SYS_BOOT, and cover /proc/sysrq-trigger.
    unset "${!CIB_@}" "${!PCMK_@}" "${!SBD_@}" # these refer to the caller's real cluster
    export LAB_OWN=1 LAB_RUN=$run LAB_NODE=$me PATH=$PATH:/usr/sbin:/sbin LAB_TREE=/sys/kernel/config/cluster/c
    exec unshare --uts --mount --propagation private setpriv --bounding-set=-sys_boot --inh-caps=-sys_boot bash "$0" "$@"
fi
[ ! -f /proc/sysrq-trigger ] || mount --bind /dev/null /proc/sysrq-trigger || exit
if [ -n "$root" ] && [ "$LAB_OWN" = 1 ]; then # --root: use the programs installed there
    mkdir -p /run/root && mount -t tmpfs none /run/root && mkdir /run/root/{new,work,all}
    mount -t overlay none -o "lowerdir=$root,upperdir=/run/root/new,workdir=/run/root/work" /run/root/all || exit
    for folder in /proc /sys /dev /run "$run"; do
        mkdir -p "/run/root/all$folder" && mount --rbind "$folder" "/run/root/all$folder" || exit
    done
    LAB_OWN=2 exec chroot /run/root/all bash "$run/node.sh" "$@"
fi
trap '' XFSZ
write_failed() { rm -f "$run/intact"; } # makes the check discard the result, even if the disk is full
say() { echo "$EPOCHREALTIME $me $*" >>"$run/events" || write_failed; }
reset() { # kill this node, as its watchdog would
    say resets "$1"
    "$run/uo2cb" lab kill "$me"
}

for folder in /dev/shm /etc/corosync /var/log /usr/lib/ocf/resource.d; do
    mkdir -p "$folder" && mount -t tmpfs none "$folder" || exit
done
for folder in corosync pacemaker; do # these directories survive a reboot
    mkdir -p "$UO2CB_DATA/$folder" "/var/lib/$folder" && mount --bind "$UO2CB_DATA/$folder" "/var/lib/$folder" || exit
done
while read -r node address; do
    [ "$node" != "$me" ] || ip address add "$address" dev eth0 2>/dev/null
done <"$run/addresses"
cp "$run/hosts" /run/hosts && mount --bind /run/hosts /etc/hosts || exit
name=$(sed -n "s/ $me\$//p" "$run/names")
mkdir -p /run/agents /run/crm /run/resource-agents
# Later commands use this process to enter the node's namespaces.
sleep infinity & echo $! >/run/anchor
if [ -z "$name" ]; then # the host of the quorum device
    mkdir -p /run/corosync-qnetd /etc/corosync/qnetd/nssdb
    exec corosync-qnetd -f -s off
fi
hostname "$name"
export HOSTNAME=$name
cp "$run/corosync.conf" /etc/corosync/
printf %0256d 0 >/etc/corosync/authkey # need not be secret here
chmod 400 /etc/corosync/authkey
while read -r kind subject first second; do
    case "$kind $subject" in
    'ocf '*) install -D "$run/resource.sh" "/usr/lib/ocf/resource.d/$subject" || exit ;;
    # For an agent such as external/ipmi, Pacemaker checks that /usr/sbin/external/ipmi exists, and runs /usr/sbin/ipmi.
    'stonith '*) for file in "$subject" "${subject##*/}"; do install -D "$run/fence.sh" "/run/agents/$file" || exit; done ;;
    "sbd $me") sbd_mode=$first watchdog=$second ;;
    esac
done <"$run/mocks"
[ -z "${sbd_mode:-}" ] || cp "$BASH" /run/agents/sbd || exit
mount -t overlay none -o lowerdir=/run/agents:/usr/sbin /usr/sbin || exit
if ! chown hacluster:haclient /run/crm; then # an unprivileged user namespace maps only one user
    for file in passwd group; do sed -E 's/^(hacluster|haclient):([^:]*):[0-9]+:[0-9]*/\1:\2:0:0/; s/^(haclient:[^:]*):[0-9]+:/\1:0:/' "/etc/$file" >"/run/$file"; done
    mount --bind /run/passwd /etc/passwd && mount --bind /run/group /etc/group || exit
fi
for folder in cib cores pengine blackbox; do mkdir -p "/var/lib/pacemaker/$folder"; done
cib=/var/lib/pacemaker/cib/cib.xml
[ -e "$cib" ] || cp "$run/cib.xml" "$cib" || write_failed
chown -R hacluster:haclient /run/crm /var/lib/pacemaker && chmod 600 "$cib"
export PCMK_logfile=/run/pacemaker.log
: >>"$PCMK_logfile"
tail -qF "$PCMK_logfile" 2>/dev/null &
say boots

has_quorum_device() { grep -qE '^ *(model: |net \{)' "$run/corosync.conf"; }
! has_quorum_device || while sleep 1; do
    corosync-cmapctl >/dev/null 2>&1 || continue # the device would only fail to reach Corosync
    corosync-qdevice -f >>"$run/qdevice.$me" 2>&1
    code=$?
    [ ! -e "$run/vote-wait.$me" ] || echo "$code" >>"$run/vote-wait.$me"
done &

# Prints the number of nodes in Corosync's membership.
members() { corosync-quorumtool -l 2>/dev/null | grep -v Qdevice | grep -c '^ *[0-9]'; }
is_healthy() { # sets $status to Pacemaker's answer
    status=$(timeout 3 crm_mon -1 --output-as=xml --exclude=all --include=dc,nodes 2>/dev/null)
    if [[ $? = 124 || $status = *'<current_dc present="false"'* ]]; then
        # A slow query or election says nothing about the node, so Corosync's view counts. That view must not arm the
        # watchdog, because Corosync has quorum long before Pacemaker has started.
        [ -n "${healthy:-}" ] && corosync-quorumtool -s 2>/dev/null | grep -q 'Quorate: *Yes' || return
    else
        [[ $status = *'with_quorum="true"'* ]] && grep "<node name=\"$name\"" <<<"$status" | grep -q 'unclean="false"' || return
    fi
    [ "$sbd_mode" != two-node ] || [ "$(members)" = 2 ]
}
# The mock sbd does not signal Pacemaker to start, which some builds of Pacemaker wait for by default.
export SBD_SYNC_RESOURCE_STARTUP=no
if [ -n "${sbd_mode:-}" ]; then
    export SBD_WATCHDOG_TIMEOUT=$watchdog
    # Pacemaker looks for a process that runs /usr/sbin/sbd. The mock for external/sbd needs that path afterwards.
    /usr/sbin/sbd -c ': >/run/sbd.ready; while sleep 3600; do :; done' &
    sbd=$!
    echo $sbd >/run/sbd.pid
    until [ -e /run/sbd.ready ]; do sleep 0.1; done
    [ ! -e /run/agents/external/sbd ] || mount --bind /run/agents/external/sbd /usr/sbin/sbd || exit
    # Reset the node if Pacemaker kills sbd. Without a disk, also reset it once it has been healthy and no longer is.
    while kill -0 $sbd 2>/dev/null; do
        if [ "$sbd_mode" = passive ]; then
            :
        elif is_healthy; then
            healthy=$SECONDS
        elif [ -n "${healthy:-}" ] && [ $((SECONDS - healthy)) -gt "$watchdog" ]; then
            echo "mock sbd: the watchdog has expired; crm_mon reported: ${status:-nothing}"
            reset watchdog
        fi
        sleep 0.7
    done && reset panic &
fi

record_losses() { # copy Corosync's log, and record when it loses a node
    while IFS= read -r line; do
        [[ $line != *'A processor failed'* ]] || echo "$EPOCHREALTIME" >>"$run/losses.$me"
        printf '%s\n' "$line" >&2
    done
}

start() {
    until corosync-cfgtool -s >/dev/null 2>&1; do
        if ! kill -0 "${corosync:-0}" 2>/dev/null || [ -z "${corosync:-}" ]; then
            [ -z "${corosync:-}" ] || { say ended corosync; sleep 2; }
            corosync -f 2> >(record_losses) &
            corosync=$!
        fi
        sleep 0.2
    done
    echo "$corosync" >/run/corosync.pid
}

# Waits until the quorum device votes for all reachable nodes. Once Corosync has found them, vote-wait.nN tells the driver
# that the vote is due, and collects the device's exit statuses. The driver decides when to give up.
wait_for_vote() {
    until read -r peers <"$run/peers.$me" && [ "$(corosync-quorumtool -l 2>/dev/null | grep -c ' A,V,')" -ge "$peers" ]; do
        [ -z "$peers" ] || [ "$(members)" -lt "$peers" ] || : >>"$run/vote-wait.$me"
        sleep 0.2
    done
}

while :; do # restart the daemons, as systemd does
    start
    # Wait until Corosync has found the nodes that the driver says are reachable. This replaces Pacemaker's dc-deadtime.
    end=$((SECONDS + 60))
    until { read -r peers <"$run/peers.$me" && [ "$(members)" -ge "$peers" ]; } || [ $SECONDS -gt $end ]; do sleep 0.2; done
    if [ ! -e "$run/ready.$me" ]; then # start all nodes together, like `pcs cluster start --all`
        all=$(wc -l <"$run/names")
        if has_quorum_device && [ ! -e "$run/fail/cut.$me" ]; then wait_for_vote; fi # an isolated node gets no vote
        : >"$run/ready.$me" || write_failed
        until ready=("$run"/ready.n[0-9]*) && [ "${#ready[@]}" -ge "$all" ] || [ $SECONDS -gt $end ]; do sleep 0.1; done
    fi
    rm -f /run/probed
    (
        # If Corosync is killed, restart it only after the fault is healed. Pacemaker waits for it.
        while kill -0 "$corosync" 2>/dev/null; do sleep 0.5; done
        until [ -e "$run/healed" ]; do sleep 0.5; done
        corosync -f 2> >(record_losses) &
        echo $! >/run/corosync.pid
    ) &
    pacemakerd >/dev/null 2>&1
    status=$?
    say ended pacemaker $status
    [ $status != 101 ] || reset panic
    # Status 100 means "We were allegedly just fenced". Pacemaker is not restarted, and Corosync keeps running.
    [ $status != 100 ] || exec sleep infinity
    sleep 1
    kill "$(cat /run/corosync.pid)" 2>/dev/null
    while kill -0 "$(cat /run/corosync.pid)" 2>/dev/null; do sleep 0.2; done
    corosync=
done
