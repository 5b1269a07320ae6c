# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that old_kernels.rs sets up.
set -e

top=$PWD
c=tree/cluster/c
mkdir tree bound private
uo2cb mount tree --heartbeat-mode user --nodes "n1=127.0.0.1:$PORT,n2=127.0.0.2:$PORT" --local n1 \
    --die-with-parent >/dev/null
mkdir $c/heartbeat/R
mount --bind $c/heartbeat bound

# Usage: link DIR TARGET
link() (
    cd "$1"
    ln -s "$2" .
    readlink n2
    rm n2
)

link $c/heartbeat/R "$top/$c/node/n2"
link $c/heartbeat/R ../../node/n2
link $c/heartbeat/R ../../../../../$c/node/n2
link bound/R ../../$c/node/n2
# shellcheck disable=SC2016 # The inner shell expands the variables.
unshare -m sh -ec 'mount --bind $0 private; ln -s "$PWD/private/node/n2" bound/R; readlink bound/R/n2' $c

umount bound
uo2cb umount tree
