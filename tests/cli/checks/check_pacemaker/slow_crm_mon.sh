#!/bin/sh
case $* in *--include=dc,nodes*)
    if grep -q ' fault ' "$LAB_RUN/events"; then exit 124; fi
    corosync-quorumtool -s | grep -q 'Quorate: *Yes' || exit 102
    echo >>/run/queries
    case $(wc -l </run/queries) in 1) exit 124 ;; ? | 1[0-2]) exit 102 ;; esac
    /usr/sbin/crm_mon "$@" | tee /run/answer
    if grep -q 'with_quorum="true"' /run/answer; then : >"$UO2CB_DATA/armed"; fi
    exit
esac
# Fail the driver's queries, which holds back the fault, until both watchdogs are armed.
if [ -e /run/anchor ]; then
    for node in n1 n2; do [ -e "$UO2CB_LAB/$node.data/armed" ] || exit 102; done
fi
exec /usr/sbin/crm_mon "$@"
