# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that old_kernels.rs sets up.
set -e

c=/sys/kernel/config/cluster/c
if [ -n "$CAN_MOUNT" ]; then
    mkdir tree
    uo2cb mount tree --die-with-parent >/dev/null
    uo2cb umount tree
fi

uo2cb format disk >/dev/null
uo2cb run --fast-clock --nodes "n1=127.0.0.1:$PORT" --local n1 --device disk=sdx -- sh -ec "
    uo2cb region start R /dev/sdx >/dev/null
    stat -f -c 'file system type: %t' $c
    cd $c
    printf 'local: '
    cat node/n1/local
    uo2cb reset"

uo2cb lab up --mode user --nodes 2 --die-with-parent >/dev/null
printf 'linked: '
uo2cb lab run 1 -- sh -c "cd $c; mkdir heartbeat/R; ln -s /proc/self/cwd/node/n2 heartbeat/R; ls heartbeat/R | grep n2"

uo2cb lab run 2 --shared-namespaces -- sh -c 'touch ready; exec sleep 600' &
until [ -e ready ]; do kill -0 $!; sleep 0.05; done
uo2cb lab pause 2
uo2cb lab resume 2
uo2cb lab kill 2
wait $! || echo "status after the kill: $?"
uo2cb lab down >/dev/null
