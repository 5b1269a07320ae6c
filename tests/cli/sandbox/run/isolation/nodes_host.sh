# shellcheck shell=sh
# Do not run this by hand: it relies on the environment that nodes.rs sets up.
set -e

cat >ip <<'END'
#!/usr/bin/perl
socket S, 2, 2, 0;
$status = @ARGV && !ioctl(S, 0x8922, $request = pack "Z16 i x20", "lo", shift);
ioctl S, 0x8921, $request = pack "Z40", "lo";
print unpack("x16 i", $request), "\n";
exit $status;
END
chmod 755 . ip

# Bring up the loopback interface with SIOCSIFFLAGS.
perl -e 'socket S, 2, 2, 0; ioctl S, 0x8914, $up = pack "Z16 s x22", "lo", 1 or die $!'

mkdir -p shm games/app games/named
chmod -R 777 shm games
mount --bind shm /dev/shm
mount --bind games /usr/games

export UO2CB_LAB="$PWD/lab"
uo lab up --nodes 2 --mode user --die-with-parent >/dev/null
trap 'uo lab down' EXIT

# Usage: on 'NODE [OPTION...]' SCRIPT...
on() {
    options=$1
    shift
    # shellcheck disable=SC2086 # The options are several words.
    uo lab run $options -- sh -c "$*"
}
