#!/bin/sh
# A cluster stack for one lab node: Corosync, the uo2cb bridge, and a loop that fences missing nodes and joins the
# region. It resets its own node if the bridge gives up a region that is in use. It does not need root. Usage:
#
#     uo2cb lab check -- tools/examples/corosync.sh [OPTION...]
#     uo2cb lab run N -- tools/examples/corosync.sh [OPTION...]
#
# The options are passed to `uo2cb bridge corosync`. The default is `--fence-policy confirm`.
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
[ $# -gt 0 ] || set -- --fence-policy confirm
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

# Prints the nodes that are not Corosync members. Fails if Corosync does not respond.
missing() {
    ring=$(corosync-quorumtool -l || true)
    for node in $nodes; do
        echo "$ring" | grep -qw "$node" || printf '%s ' "$node"
    done
    echo "$ring" | grep -q '(local)'
}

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

reset_if_mounted
# Survive SIGTERM and exit after the daemons do, so that the node shuts down cleanly.
trap : TERM
corosync -f &
corosync=$!
uo2cb bridge corosync "$@" &
bridge=$!
# Give the other nodes time to start before fencing any of them.
for _ in $(seq 20); do
    ! gone=$(missing) || [ -n "$gone" ] || break
    sleep 0.2
done
off=
while sleep 0.3 && kill -0 "$bridge" 2>/dev/null; do
    status=$(uo2cb bridge status --json) || continue
    case $status in *'"given up"'*) reset_if_mounted ;; esac
    case $status in *'"quorate":true'*) ;; *) continue ;; esac
    case $status in
    *'"fence":"confirm"'*)
        # Fence each missing node once, even if it was never seen. The bridge joins an empty region immediately, and
        # cannot know whether a missing node is still using it.
        gone=$(missing) || continue
        dead=$(echo "$status" | grep -o '"unfenced":\[[^]]*' | cut -d [ -f 2 | tr -d '"' | tr , '\n' | sort -u)
        for node in $gone $dead; do
            case " $off " in *" $node "*) ;; *) uo2cb lab kill "$node" || continue 2 ;; esac
        done
        off=$gone
        # If the bridge rejects a confirmation, the next iteration retries it.
        for node in $dead; do uo2cb bridge fenced "$node" || true; done
        ;;
    esac
    # Join for the first time, or rejoin after the bridge has given up the region.
    uo2cb bridge join "$region" --timeout 1s || true
done
kill "$corosync" || true
status=0
wait "$bridge" || status=$?
reset_if_mounted
exit "$status"
