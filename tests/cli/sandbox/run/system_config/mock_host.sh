# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that system_config.rs sets up.
set -e

rm -rf etc lib cache spool boot elsewhere
mkdir -p lib cache spool/cron/crontabs boot/grub elsewhere
cp -a /etc etc
cp -a /var/lib/systemd/. lib
cp -a /var/cache/debconf/. cache

mkdir -p etc/default etc/sysconfig/scripts etc/conf.d etc/runlevels/default etc/rc3.d etc/systemd/system
rm -rf etc/ocfs2
mkdir etc/ocfs2
echo OUTSIDE=1 >etc/ocfs2/cluster.conf
echo OUTSIDE=1 >elsewhere/conf
for name in etc/default/o2cb etc/conf.d/ocfs2 elsewhere/o2cb; do echo OUTSIDE=1 >$name; done
rm -f etc/sysconfig/o2cb
ln -s "$PWD/elsewhere/o2cb" etc/sysconfig/o2cb
ln -sf ../init.d/o2cb etc/rc3.d/S01o2cb

chmod 711 .
mount --bind etc /etc
mount --bind lib /var/lib/systemd
mount --bind cache /var/cache/debconf
mount --bind spool /var/spool
mount --bind boot /boot
eval "$EXTRA_MOUNTS"

list() {
    find etc lib cache spool boot elsewhere -printf "%p %y %l %m %s %T@\n" | sort
    find elsewhere etc/*/o2cb etc/*/ocfs2 etc/ocfs2 -type f -print0 | xargs -0 cat
}

list >before
code=0
(cd "$COMMAND_DIR" && exec "$@") || code=$?
list >after
diff before after >&2 || code=99
exit "$code"
