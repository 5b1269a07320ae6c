#!/bin/sh
# Runs the commands on standard input and prints each one as if it were typed at a prompt. Exits at the first
# unexpected exit status; a command prefixed with `!` is expected to fail. Pauses before each heading, which
# gives the user time to read.
exec 2>&1
# This script runs in a background process group, which gets SIGTTOU on terminal writes if TOSTOP is set.
trap '' TTOU
# Prints the uptime in hundredths of a second.
now() { read -r now _ </proc/uptime; echo "${now%.*}${now#*.}"; }
# Usage: await_consumer KEY. A user would wait for the first line of `watch` or `hold` before typing the next command.
await_consumer() {
    for _ in $(seq 999); do
        uo2cb lab status --json | grep -qv "\"$1\":1" || break
        kill -0 $! 2>/dev/null || exit
        sleep 0.1
    done
}
in_heading=
while IFS= read -r line; do
    # Expect exactly 0 or 1. `lab run` exits with a different status if it cannot run its command.
    case $line in
    '#'*)
        # Consecutive comment lines form one heading.
        [ "$in_heading" ] || { sleep 1; echo || exit; }
        in_heading=yes
        printf '%s\n' "$line" || exit
        continue ;;
    '! '*) command=${line#! } status=1 ;;
    *) command=$line status=0 ;;
    esac
    in_heading=
    printf '$ %s\n' "$command" || exit
    begin=$(now)
    eval "$command" </dev/null
    [ $? = "$status" ] || exit
    case $command in
    *'uo2cb watch &') await_consumer consumers </dev/null ;;
    *'uo2cb hold '*' &') await_consumer holds </dev/null ;;
    esac
    took=$(($(now) - begin))
    [ $took -lt 300 ] || echo "# took $((took / 100)).$((took / 10 % 10)) s"
done
