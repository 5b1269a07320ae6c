# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that guest.rs sets up.
set -e

cat >./set <<'END'
#!/bin/sh
test -d $1/1 || exit
{ echo 17 >$1/sys/vm/swappiness || echo h >$1/sysrq-trigger || echo refused; } 2>/dev/null
END
chmod +x set

./uo2cb run "$@"

test "$(cat /proc/sys/vm/swappiness)" = 60
if dmesg | grep 'sysrq: HELP'; then
    exit 1
fi
