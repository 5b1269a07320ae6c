#!/bin/sh
# A cluster stack for one lab node: Corosync, the uo2cb bridge, and a loop that joins the region. The bridge fences the
# nodes that fail. The loop resets its own node if the bridge gives up a region that is in use. The script does not need
# root. Usage:
#
#     uo2cb lab check -- tools/examples/corosync.sh [OPTION...]
#     uo2cb lab up --net namespaces -- tools/examples/corosync.sh [OPTION...]
#
# The options are passed to `uo2cb bridge corosync`. The script adds a `--fence-peer` program that kills the lab node,
# unless you name another, or the policy `wait=TIME`.
# With `lab check --regions N`, this script is also the mount helper.
set -eu
for argument; do
    case ${action:-} in
    join)
        mkdir -p "/sys/kernel/config/cluster/c/heartbeat/$argument"
        exec uo2cb bridge join "$argument"
        ;;
    leave) exec uo2cb bridge leave "$argument" ;;
    esac
    action=$argument
done
case " $* " in
*' --fence-peer'[\ =]* | *[\ =]wait=*) ;;
*) set -- "$@" --fence-peer /etc/corosync/fence ;;
esac
region=${UO2CB_REGION:-R}
cd /sys/kernel/config/cluster/c/node
nodes=$(echo *)
# o2cb's node numbers can start at 0, which Corosync rejects.
nodeid() { echo $(($(cat "$1/num") + 1)); }

# Give Corosync private directories, so that the host's files are not touched.
for dir in /dev/shm /etc/corosync /var/lib/corosync; do
    mount -t tmpfs none "$dir"
done
# All nodes share one key. It need not be secret in a lab. For a real cluster, use corosync-keygen.
printf %0128d 0 >/etc/corosync/authkey
cat >/etc/corosync/corosync.conf <<END
totem {
    version: 2
    cluster_name: lab
    transport: knet
    crypto_cipher: aes256
    crypto_hash: sha256
    token: 1000
    # Keep knet links up while a node is starved of CPU, so that only the token timeout decides membership.
    interface {
        knet_ping_interval: 200
        knet_ping_timeout: 1500
        knet_pong_count: 1
    }
}
system {
    # Without root, the node's socket buffers are smaller than Corosync requests.
    allow_knet_handle_fallback: yes
}
logging {
    to_stderr: yes
    to_syslog: no
}
quorum {
    provider: corosync_votequorum
}
nodelist {
$(for node in $nodes; do
    printf '    node {\n        name: %s\n        nodeid: %s\n        ring0_addr: %s\n    }\n' \
        "$node" "$(nodeid "$node")" "$(cat "$node/ipv4_address")"
done)
}
END
cd "$OLDPWD"

cat >/etc/corosync/fence <<'END'
#!/bin/sh
exec uo2cb lab kill "$1"
END
chmod +x /etc/corosync/fence

# A file system keeps writing after its node has lost its own symlink, so reset such a node.
reset_if_mounted() {
    for dir in /sys/kernel/config/cluster/c/heartbeat/*/; do
        if [ ! -d "$dir" ] || [ -h "$dir$UO2CB_NODE" ]; then continue; fi
        case $(LC_ALL=C rmdir "$dir" 2>&1) in
        *busy*) uo2cb lab kill "$UO2CB_NODE" ;;
        *) mkdir -p "$dir" ;;
        esac
    done
}

# The bridge may have received the same SIGTERM as this script, and a second one would make it exit without leaving.
# It therefore gets a signal only after it has left every unused region.
stop_bridge() {
    for dir in /sys/kernel/config/cluster/c/heartbeat/*/; do
        uo2cb bridge leave "$(basename "$dir")" 2>/dev/null || true
    done
    sleep 1 || true
    kill "$bridge" 2>/dev/null || true
}

reset_if_mounted
# Survive SIGTERM and exit after the daemons do, so that the node shuts down cleanly.
is_stopping=false
trap is_stopping=true TERM
# A shutdown sends SIGTERM to all processes, but Corosync must run until it has delivered the bridge's leave.
if env --block-signal=TERM true 2>/dev/null; then env --block-signal=TERM corosync -f & else corosync -f & fi
corosync=$!
until corosync-cfgtool -s >/dev/null 2>&1; do
    kill -0 "$corosync"
    sleep 0.2
done
uo2cb bridge corosync "$@" &
bridge=$!

while kill -0 "$bridge" 2>/dev/null; do
    sleep 0.3 || true
    if "$is_stopping"; then
        stop_bridge
        break
    fi

    status=$(uo2cb bridge status --json 2>/dev/null) || continue
    case $status in *'"given up"'*) reset_if_mounted ;; esac
    case $status in
    *"\"name\":\"$region\",\"state\":\"joining\""* | *"\"name\":\"$region\",\"state\":\"up\""*) continue ;;
    esac
    if "$is_stopping"; then continue; fi

    # Join for the first time, or rejoin after the bridge has given up the region.
    # The region is missing if this script was killed in reset_if_mounted.
    mkdir -p "/sys/kernel/config/cluster/c/heartbeat/$region" || continue
    uo2cb bridge join "$region" --timeout 1s || true
done
status=0
wait "$bridge" || status=$?
kill -INT "$corosync" || true
reset_if_mounted
# A restart of this script would fail while the old Corosync still runs.
wait "$corosync" || true
exit "$status"
