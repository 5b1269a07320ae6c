#!/bin/sh
# Usage: probe.sh FUNCTION
#
# Prints what one setting does to the node at $UO2CB_MOUNT. That node has the cluster `c`, and is its node n1.
set -e
here=$PWD
cluster=$UO2CB_MOUNT/cluster/c

# Prints a string from the node's status.
status_key() {
    uo2cb status --json | sed -n "s/.*\"$1\":\"\([^\"]*\)\".*/\1/p"
}

# Fails after about a minute.
wait_for_text() {
    for _ in $(seq 3000); do
        grep -qs "$1" "$2" && return
        sleep 0.02
    done
    return 1
}

# Prints the log, once it has all lines about the calls so far.
complete_log() {
    mkdir "$cluster/last-call" 2>/dev/null || true
    log=$(status_key log)
    wait_for_text last-call "$log"
    cat "$log"
}

heartbeat_mode() {
    cat "$UO2CB_MOUNT/cluster/heartbeat_mode" 2>/dev/null || echo "no such file"
}

# Before Linux 7.2, this number wraps around to 9000.
overflow() {
    if echo 18446744073709560616 >"$cluster/idle_timeout_ms"; then echo wraps; else echo rejected; fi
}

idle_timeout() {
    cat "$cluster/idle_timeout_ms"
}

regions() {
    basename "$cluster"/heartbeat/*/
}

start_region() {
    truncate -s 1M disk
    mkdir "$cluster/heartbeat/D"
    cd "$cluster/heartbeat/D"
    echo 512 >block_bytes
    echo 1 >start_block
    echo 2 >blocks
    if echo 3 3<>"$here/disk" >dev; then echo started; else echo failed; fi
}

add_node() {
    if mkdir "$cluster/node/new"; then echo added; else echo failed; fi
}

change_faults() {
    perl -MIO::Socket::UNIX -e '$node = IO::Socket::UNIX->new(shift); print $node shift, "\n"; print scalar <$node>' \
        "$(status_key socket)" '{"request":"faults","faults":"none"}'
}

# Lets the node expel a consumer, which then reports the timeout.
consumer_timeout() {
    mkdir "$cluster/node/peer" "$cluster/heartbeat/W"
    echo 127.0.0.9 >"$cluster/node/peer/ipv4_address"
    echo 7777 >"$cluster/node/peer/ipv4_port"
    echo 9 >"$cluster/node/peer/num"

    perl -MIO::Socket::UNIX -e '$| = 1; $node = IO::Socket::UNIX->new(shift); print $node shift, "\n"; print while <$node>' \
        "$(status_key socket)" '{"request":"watch"}' | {
        read -r _
        ln -s "$cluster/node/peer" "$cluster/heartbeat/W/peer"
        sed -n 's/.*expelled.* within \([^;]*\);.*/\1/p'
    }
}

clock() {
    if complete_log | grep -q 'on a fast clock'; then echo fast; else echo real; fi
}

traced_read() {
    cat "$cluster/fence_method" >/dev/null
    if complete_log | grep -q 'read.*fence_method'; then echo logged; else echo "not logged"; fi
}

log_name() {
    complete_log >/dev/null
    basename "$(status_key log)"
}

log_format() {
    case $(complete_log) in
        '{'*) echo json ;;
        ?*) echo text ;;
    esac
}

fence_action() {
    uo2cb reset 2>&1 | grep -o 'has a fence action'
}

sysfs_files() {
    ls -d sysfs/fs/o2cb
}

debugfs_files() {
    ls -d debugfs/o2hb
}

"$1"
