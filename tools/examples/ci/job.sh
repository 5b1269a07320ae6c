#!/bin/sh
# A CI job that tests a cluster stack without root or /dev/fuse. Replace the function `agent` with your stack. Save
# uo2cb.log as a job artifact.
set -eu

# Start a node, and run this script again on it. The node stops when the script exits.
if [ "${1-}" != on-node ]; then
    # Root in an unprivileged container must allow the ptrace fallback. It uses the host's network, so parallel jobs
    # then need different values of JOB_NET, the first three bytes of the node addresses.
    export UO2CB_FALLBACK="${UO2CB_FALLBACK:-allow}"
    net=${JOB_NET:-127.0.1}
    exec uo2cb run --heartbeat-mode user --log uo2cb.log --log-format json \
        --nodes "n1=$net.1,n2=$net.2" --local n1 --region R -- sh "$0" on-node
fi

cluster=$UO2CB_MOUNT/cluster/c

agent() {
    case $1 in
    start) ln -s "$cluster/node/$2" "$cluster/heartbeat/R/$2" ;;
    stop) rm "$cluster/heartbeat/R/$2" ;;
    esac
}

agent start n2 &
uo2cb wait up n2 R --timeout 10s
agent stop n2 &
uo2cb wait down n2 R --timeout 10s
echo passed
