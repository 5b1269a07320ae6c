# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that services.rs sets up.
set -e

# The host may have started its own o2cb service at boot.
systemctl stop o2cb 2>/dev/null || :

for dir in /etc /usr/local/lib /usr/lib /lib; do
    [ ! -d $dir/systemd/system ] || mount -t tmpfs none $dir/systemd/system
done
mkdir -p /etc/init.d
rm -f /etc/init.d/o2cb /etc/init.d/ocfs2 /etc/rc?.d/???o2cb /etc/sysconfig/o2cb
: >/etc/fstab

cat >/etc/init.d/o2cb <<'END'
#!/bin/sh
. /etc/default/o2cb
c=/sys/kernel/config/cluster/c
case $1 in
start)
    [ "$O2CB_ENABLED" = true ] || exit 0
    mkdir $c $c/node/n1
    cd $c/node/n1
    echo 7777 >ipv4_port
    echo 127.0.0.1 >ipv4_address
    echo 1 >num
    [ -e /run/no-local ] || echo 1 >local
    echo start >>/run/calls
    ;;
stop)
    [ -e /run/no-stop ] || rmdir $c/node/n1 $c 2>/dev/null
    echo stop >>/run/calls
    ;;
*) echo "script: $*" ;;
esac
exit 0
END

printf '#!/bin/sh\n' >/etc/init.d/ocfs2
chmod +x /etc/init.d/o2cb /etc/init.d/ocfs2
