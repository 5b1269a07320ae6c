#!/bin/sh
cd FOLDER || exit
[ "$1" = bridge ] || [ ! -e no-status ] || exit
[ "$1" = bridge ] || exec echo '{"pid":1,"socket":"FOLDER/1.sock"}'
case $2 in
join) [ -h "CLUSTER/heartbeat/$3/n1" ] || ln -s CLUSTER/node/n1 CLUSTER/node/n2 "CLUSTER/heartbeat/$3" ;;
leave) rm -f "CLUSTER/heartbeat/$3"/n? 2>/dev/null ;;
status)
    [ ! -e why ] || { cat why >&2 && exit 2; }
    exec echo "{\"fence\":\"confirm\",$(cat fencing)\"node\":\"n1\",\"pid\":$(cat pid),\"regions\":[]}"
    ;;
esac
echo "$2 $3" >>told
[ ! -e "$2-status" ] || { echo "the $2 has failed" >&2 && exit "$(cat "$2-status")"; }
