# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that files.rs sets up.
set -e

chmod 755 .
mkdir -p host/boot/efi host/games/app host/backups/home host/backups/named host/backups/other host/shm \
    host/run/user/7/daemon host/run/resolve host/efi
for file in hosts passwd boot/kernel efi/loader backups/other/file backups/log run/resolve/conf; do
    echo '127.0.0.1 localhost' >host/$file
done
cp /etc/passwd host/passwd
for socket in run/user/7/bus run/user/7/daemon/private run/user/7/named; do
    perl -MSocket -e 'socket S, AF_UNIX, SOCK_STREAM, 0; bind S, pack_sockaddr_un shift or die $!' host/$socket
done
chmod -R a+rwX host
[ "$1" != setpriv ] || chown -R 65534:65534 host

list() { find host ! -type d -printf '%p %m %s %T@\n' | sort; }
list >before

here=$PWD
[ ! -e /etc/hosts ] || mount -n --bind host/hosts /etc/hosts
for mount in passwd:/etc/passwd boot:/boot efi:/boot/efi games:/usr/games backups:/var/backups \
    shm:/dev/shm run:/run; do
    mount -n --bind "host/${mount%:*}" "${mount#*:}"
done

(cd /usr/games/app; HOME=/var/backups/home DATA=$here/host "$@")

list >after
sort before after | uniq -u | cut -d' ' -f1 | uniq >changed
