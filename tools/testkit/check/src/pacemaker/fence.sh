#!/bin/bash
# Mock fence agent, installed under the name of each real one. $LAB_RUN/mocks says what each device does.
# Pacemaker passes the action on standard input (`action=reboot`) or as `-o metadata`.
run=$LAB_RUN me=$LAB_NODE agent=${0##*/}
trap '' XFSZ
write_failed() { rm -f "$run/intact"; } # makes the check discard the result, even if the disk is full
say() { echo "$EPOCHREALTIME $me $*" >>"$run/events" || write_failed; }
finish() {
    say fence "$target" "$device" "$1"
    [ "$1" != failed ]
    exit
}
unset action node device target
if [ "${1:-}" = -o ]; then
    action=$2
else
    while IFS='=' read -r name value; do
        case $name in
        action | option) action=$value ;;
        nodename) node=$value ;;
        lab_device) device=$value ;;
        esac
    done
fi
while read -r name number; do [ "${name,,}" != "${node,,}" ] || target=$number; done <"$run/names"
while read -r kind name rest; do
    case "$kind $name $rest" in
    "stonith $agent "* | "stonith "*"/$agent "*) actions=$rest ;;
    "device $device $me "*) read -r _ effect delay ports <<<"$rest" ;;
    esac
done <"$run/mocks"

if [ "$action" = metadata ]; then
    echo '<?xml version="1.0"?><resource-agent name="mock" shortdesc="Mock fence agent"><longdesc/>'
    echo '<parameters><parameter name="port"><content type="string"/></parameter></parameters><actions>'
    for name in $actions monitor metadata; do
        IFS=: read -r name automatic on_target <<<"$name"
        echo "<action name=\"$name\"${automatic:+ automatic=\"1\"}${on_target:+ on_target=\"1\"}/>"
    done
    echo '</actions></resource-agent>'
    exit 0
elif [ "$effect" = invalid ]; then
    say rejects "$device"
    exit 1
fi
case $action in
list) [ -n "$ports" ] && tr ' ' '\n' <<<"$ports" | sed 's/$/,/'; exit ;;
off | reboot) [ -n "$target" ] || exit 1 ;;
on)
    rm -f "$run/off.$target"
    case $effect in fabric | reservation) rm -f "$run/isolated.$target" && finish unfenced ;; esac
    exit 0
    ;;
*) exit 0 ;;
esac

case $effect in
fail) sleep 1; finish failed ;;
none) finish 'done' ;;
ping) [ ! -e "$run/fail/cut.$me" ] || { sleep 1; finish failed; }; finish 'done' ;;
esac
[ ! -e "$run/random.$target" ] || sleep "$(<"$run/random.$target")"
sleep "$delay"
case $effect in
fabric | reservation)
    sleep 2
    # Of two nodes that try to remove each other's reservation key, only one succeeds.
    exec 9<"$run/names" && flock 9
    [ "$effect" = fabric ] || [ ! -e "$run/isolated.$me" ] || finish failed
    : >"$run/isolated.$target" || write_failed
    finish isolated
    ;;
esac
[ "$action" != off ] || : >"$run/off.$target" || write_failed
say fence "$target" "$device" switching
# Powering off takes time, and completes even if the requesting node dies in the meantime.
exec "$run/uo2cb" lab kill --after 2s "$target"
