#!/bin/sh -e
number=$1
shift
nodes=/sys/kernel/config/cluster/c/node

if [ ! -e /run/renumbered ]; then
    echo 0 >"$nodes/$UO2CB_NODE/local"
    rmdir $nodes/*
    for node in $UO2CB_NODES; do
        mkdir "$nodes/$node"
        echo 7777 >"$nodes/$node/ipv4_port"
        echo "10.9.0.${node#n}" >"$nodes/$node/ipv4_address"
        echo "$number" >"$nodes/$node/num"
        number=$((number + 1))
    done
    echo 1 >"$nodes/$UO2CB_NODE/local"
    touch /run/renumbered
fi

exec "$@"
