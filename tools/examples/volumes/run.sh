#!/bin/bash
# Boots two guests in which Corosync, its bridge and Pacemaker mount two OCFS2 volumes. Then crashes n2, and shows
# that n1 fences it and recovers both volumes. Changes nothing on the host except a new directory with the logs.
#
#     uo2cb examples volumes/run.sh > run.sh
#     bash run.sh
#
# The script takes guest.sh, cib.xml, group and fence-peer from its own directory if they are there, and otherwise from
# the installed uo2cb. To keep an adapted copy working after an upgrade, save these four examples beside it.
#
# Other scripts can source this file for its functions.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
# The limit for each step, in seconds.
STEP_TIMEOUT=900
SCRIPT_DIR=$(realpath "$(dirname "${BASH_SOURCE[0]:-.}")")

report() {
    printf '[%4d s] %s\n' "$SECONDS" "$*"
}

fail() {
    report "$*" >&2
    exit 1
}

# Usage: require PACKAGE:PROGRAM...
require() {
    local entry missing=()
    command -v uo2cb >/dev/null || fail 'uo2cb is not in PATH'
    for entry; do
        command -v "${entry#*:}" >/dev/null || missing+=("${entry%%:*}")
    done
    [ "${#missing[@]}" = 0 ] || fail "install these packages first: ${missing[*]}"
}

check_packages() {
    require qemu-system-x86:qemu-system-x86_64 kmod:modprobe ocfs2-tools:mkfs.ocfs2 corosync:corosync perl:perl "$@"
}

check_packages_with_pacemaker() {
    check_packages pacemaker:pacemakerd pacemaker-cli-utils:crm_mon psmisc:fuser \
        resource-agents:/usr/lib/ocf/resource.d/heartbeat/Filesystem
}

# Adapts a CIB for real hosts to guests, in which one operation can take a minute.
adapt_cib() {
    sed -e 's/validate-with="[^"]*"/validate-with="none"/' \
        -e 's/interval="10s"/interval="45s"/; s/interval="20s"/interval="180s"/' \
        -e 's/name="timeout" value="[^"]*"/name="timeout" value="400s"/' \
        -e '/<cluster_property_set/a <nvpair id="options-actions" name="node-action-limit" value="4"/>' \
        -e '/<cluster_property_set/a <nvpair id="options-inputs" name="pe-input-series-max" value="0"/>' \
        -e '/<cluster_property_set/a <nvpair id="options-warnings" name="pe-warn-series-max" value="0"/>'
}

# Prints the UUID that cib.xml expects for volume $1.
uuid() {
    printf "${1^^}%.0s" {1..32}
}

# Usage: example NAME. Prints the file of that name beside this script, or else the example in uo2cb.
example() {
    local saved=$SCRIPT_DIR/${1##*/}
    if [ -f "$saved" ]; then
        report "using $saved" >&2
        cat "$saved"
    else
        uo2cb examples "$1"
    fi
}

# Creates and enters a directory that the guests share with the host.
prepare_files() {
    local volume
    cd "$(mktemp -d "$PWD/volumes.XXXXXX")"
    export UO2CB_LAB=$PWD/lab
    report "the logs are in $PWD"

    mkdir fences
    example volumes/guest.sh >guest.sh
    example volumes/cib.xml | adapt_cib >cib.xml
    example ocf/group | install -D /dev/stdin agents/uo2cb/group
    example ocf/fence-peer | install /dev/stdin fence-peer

    for volume in a b; do
        truncate -s 256M "$volume.img"
        mkfs.ocfs2 -q -b 4K -C 4K -N 2 -J size=8M -U "$(uuid "$volume")" "$volume.img" </dev/null >/dev/null
    done
}

boot_guests() {
    report 'booting two guests'
    # Programs start faster under emulation with this CPU and these kernel parameters.
    local options=(--append 'norandmaps init_on_alloc=0' --qemu '-cpu qemu64')

    uo2cb lab up --vm --mode user --nodes 2 --memory 1G --owner $$ --set idle_timeout_ms=30000 \
        --disk a.img --disk b.img "${options[@]}" >/dev/null
    trap remove_guests EXIT
}

remove_guests() {
    uo2cb lab logs >uo2cb.log || true
    cp lab/*.console . || true
    uo2cb lab kill all >/dev/null 2>&1 || true
    uo2cb lab down >/dev/null
}

# Usage: on NODE SCRIPT
on() {
    timeout --foreground "$STEP_TIMEOUT" uo2cb lab run "$1" -- sh -ec "$2" </dev/null ||
        fail "this command failed or timed out on $1: $2"
}

# Usage: start_services NODE SERVICE...
start_services() {
    report "$1 starts ${*:2}"
    uo2cb lab run "$1" -- env WAIT_FOR_ALL="${WAIT_FOR_ALL:-1}" sh guest.sh "${@:2}" </dev/null >>"$1.log" 2>&1 &
    disown
}

# Usage: wait_until DESCRIPTION COMMAND...
wait_until() {
    local deadline=$((SECONDS + STEP_TIMEOUT))
    until "${@:2}"; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out waiting until $1"
        sleep 1
    done
    report "$1"
}

# Usage: has_fenced NODE TARGET
has_fenced() {
    compgen -G "fences/$1-fences-$2.*" >/dev/null
}

# Usage: has_started NODE RESOURCE. Includes the first monitor.
has_started() {
    grep -qsi "monitor operation for $2 on $1: ok" "$1.log"
}

main() {
    local node resource
    check_packages_with_pacemaker
    prepare_files
    boot_guests

    for node in n1 n2; do start_services "$node" corosync bridge pacemaker; done
    report 'waiting for Pacemaker, which takes minutes without KVM'
    for resource in group-a group-b files-a files-b; do
        for node in n1 n2; do wait_until "$node has started $resource" has_started "$node" "$resource"; done
    done

    report 'n2 writes to both volumes, and crashes'
    on n2 'echo written by n2 | tee /srv/a/file >/srv/b/file; sync /srv/a/file /srv/b/file'
    uo2cb lab kill n2 >/dev/null
    wait_until 'n1 has fenced n2' has_fenced n1 n2

    report "n1 reads both files, which waits until it has unlinked n2 and replayed its journals"
    on n1 'grep -H n2 /srv/a/file; grep -H n2 /srv/b/file'
    report 'n1 has recovered both volumes'
}

if [ "${BASH_SOURCE[0]:-$0}" = "$0" ]; then main; fi
