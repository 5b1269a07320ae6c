# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that files.rs sets up.
set -e

mount -n -t tmpfs none /run
mkdir layers
mount -t tmpfs none layers
for dir in usr var etc; do
    mkdir layers/$dir layers/$dir.work
    mount -t overlay -o lowerdir=/$dir,upperdir=layers/$dir,workdir=layers/$dir.work none /$dir
done

mkdir -p /var/a:b,c /run/resolve
mount -t tmpfs -o mode=1733 none /var/a:b,c
echo before >/run/resolve/conf
ln -sf /run/resolve/conf /etc/resolv.conf

"$@"

# The command's changes must not have reached this host.
test -z "$(find /usr/lib /usr/sbin /var/lib /var/a:b,c -maxdepth 1 -name probe)"
grep -q before /run/resolve/conf
