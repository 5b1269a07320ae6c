# shellcheck shell=sh disable=SC2154 # The recipe, which precedes this file, sets workspace.
# Pauses, crashes and fences a node. Then writes its PID namespace to the file $1, and runs until its input ends.
start() {
    mkdir "$1"
    uo2cb mount "$@" --nodes n1=127.0.0.1,n2=127.0.0.2,n3=127.0.0.3 --local "$1"
}
pid() {
    uo2cb status --mount "$1" --json | sed 's/.*"pid":\([0-9]*\),"protocol".*/\1/'
}

mktemp >/dev/null
start n1
kill -STOP "$(pid n1)"
start n2
kill -KILL "$(pid n2)"
uo2cb format disk
start n3 --set dead_threshold=7 --region R=disk
n3=$(pid n3)
kill -STOP "$n3"
sleep 13 # longer than the write timeout
kill -CONT "$n3"
until uo2cb status --mount n3 2>&1 | grep -q fenced; do sleep 0.2; done

ls n1/cluster &
readlink /proc/self/ns/pid >"$workspace/$1"
cat
