# shellcheck shell=sh
[ "$UO2CB_NODE" = n1 ] && peer=n2 || peer=n1
cd /sys/kernel/config/cluster/c || exit
exec 9>"$UO2CB_DATA/lock"
flock 9

ln -s "$PWD/node/$peer" "heartbeat/R/$peer"
touch "$UO2CB_DATA/ready"
until [ -e "$UO2CB_LAB/$peer.data/ready" ]; do sleep 0.2; done
ln -s "$PWD/node/$UO2CB_NODE" "heartbeat/R/$UO2CB_NODE"

flock "$UO2CB_LAB/$peer.data/lock" true
uo2cb lab kill "$peer" && rm "heartbeat/R/$peer"
exec sleep 1000
