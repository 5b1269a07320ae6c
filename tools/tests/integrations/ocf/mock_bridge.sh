#!/bin/sh
cd FOLDER || exit
[ "$1" = bridge ] || [ ! -e no-status ] || exit
[ "$1" = bridge ] || exec echo '{"pid":1,"socket":"FOLDER/1.sock"}'
case $2 in
join) ln -s CLUSTER/node/n1 CLUSTER/node/n2 CLUSTER/heartbeat/R ;;
leave) rm CLUSTER/heartbeat/R/* ;;
fenced) rm "CLUSTER/heartbeat/R/$3" ;;
status)
    cat why >&2 && exit 2
    links='{"name":"n1","unfenced":false},{"name":"n2","unfenced":true}' dead=
    [ ! -h CLUSTER/heartbeat/R/n2 ] || dead='"n2"'
    echo "{\"fence\":\"$(cat fence)\",\"node\":\"n1\",\"pid\":$(cat pid),\"regions\":[{\"links\":[$links],\"name\":\"R\",\"unfenced\":[$dead]}]}"
    exit
    ;;
esac
echo "$2 $3" >>told
