#!/bin/bash
# Mock resource agent, installed under the name of each real one. Records each start, stop, promotion and demotion in
# $LAB_RUN/events. $LAB_RUN/mocks says which resources refuse to start or set node attributes.
run=$LAB_RUN me=$LAB_NODE
name=$OCF_RESOURCE_INSTANCE state=/run/resource.$OCF_RESOURCE_INSTANCE
plain=${name%%:*} promotable=${OCF_RESKEY_CRM_meta_promoted_max:-${OCF_RESKEY_CRM_meta_master_max:-}}
region=$name
[ ${#name} -le 31 ] || region=${name:0:14}...${name: -14}
own=$LAB_TREE/heartbeat/${promotable:++}$region/$HOSTNAME
trap '' XFSZ
write_failed() { rm -f "$run/intact"; } # makes the check discard the result, even if the disk is full
set_role() { echo "$1" >"$state" || write_failed; }
say() {
    echo "$EPOCHREALTIME $me $1 $name" >>"$run/events" || write_failed
    # For the timeline chart, link this node in a region named after the resource (prefixed with + if promotable).
    case $1 in
    up) [ -n "$promotable" ] || link ;;
    promoted) link ;;
    down | demoted) rm -f "$own" ;;
    esac
}
link() { mkdir -p "${own%/*}" && ln -s "$LAB_TREE/node/$HOSTNAME" "$own"; } 2>/dev/null
# Follows the lines of the table that start with these two words and this node. Returns the OCF status of a start.
apply() {
    local kind resource node attribute value
    while read -r kind resource node attribute value; do
        [ "$resource $node" = "$2 $me" ] || continue
        [ "$kind $1" != 'refuse start' ] || return 6
        [ "$kind $1" != 'disk start' ] || [ ! -e "$run/isolated.$me" ] || return 1
        [ "$kind" != "$1" ] || attrd_updater --name="$attribute" --update="$value" --delay=0 </dev/null
    done <"$run/mocks"
    return 0
}
# The driver creates this marker in the node's /run, so a reboot repairs the resource.
is_broken() { [ -e "/run/broken.$plain" ] && [ ! -e "$run/healed" ] && [ -e "$state" ]; }
# Simulates the duration of a stop. On an isolated node, a stop takes 10 s longer (at most half its timeout). If the
# other nodes do not wait for fencing, it would otherwise be a matter of chance whether their takeover overlaps with it.
ends() {
    local cut=$run/fail/cut.$me end
    if [ -e "$cut" ]; then
        [ -e /run/stop-deadline ] || echo $((EPOCHSECONDS + 10)) >/run/stop-deadline
        read -r end </run/stop-deadline # all resources share the first deadline
        while ((EPOCHSECONDS < end && SECONDS + 1 < ${OCF_RESKEY_CRM_meta_timeout:-20000} / 2000)) && [ -e "$cut" ]; do sleep 0.5; done
    fi
    sleep 1
}
case $1 in
start)
    ! is_broken || exit 1 # the instance that failed to stop is still active
    # A rejoin may have erased the promotion score.
    [ -z "$promotable" ] || apply attribute -
    apply start "$plain" || exit
    [ -e "$state" ] || { set_role started; say up; }
    ;;
promote) set_role promoted; say promoted ;;
demote) [ ! -e "$state" ] || { ends; set_role started; say demoted; } ;;
stop)
    ! is_broken || { say stuck; exit 1; }
    [ ! -e "$state" ] || { ends; rm -f "$state"; say down; apply stop "$plain"; }
    ;;
monitor)
    if [ "${OCF_RESKEY_CRM_meta_interval:-0}" = 0 ]; then # a probe
        [ -e /run/probed ] || { : >/run/probed; apply attribute -; }
        [ -e "$state" ] || apply stop "$plain"
    fi
    ! is_broken || exit 1
    [ ! -e "$state" ] || read -r role <"$state"
    case $role in promoted) exit 8 ;; started) exit 0 ;; *) exit 7 ;; esac
    ;;
migrate_to) rm -f "$state"; say down ;; # live migration never overlaps
migrate_from) set_role started; say up ;;
meta-data)
    echo '<?xml version="1.0"?><resource-agent name="resource" version="1"><version>1.0</version><longdesc lang="en">Replaces every resource agent during a uo2cb check</longdesc><shortdesc lang="en">Mock resource agent</shortdesc><parameters/><actions>'
    for action in start stop promote demote monitor notify migrate_to migrate_from; do echo "<action name=\"$action\" timeout=\"20s\"/>"; done
    echo '<action name="meta-data" timeout="5s"/></actions></resource-agent>'
    ;;
esac
exit 0
