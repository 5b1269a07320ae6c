#!/bin/busybox sh
# shellcheck shell=dash
# The guest's init: loads the modules, mounts the pseudo file systems and runs a shell on the second serial
# port.
/bin/busybox mkdir -p /proc /sys /dev /tmp
/bin/busybox --install -s /bin
export PATH=/bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
ifconfig lo 127.0.0.1 up
while read -r module; do
    insmod "/modules/$module.ko" || echo "insmod $module failed"
done < /modules/order
[ -d /sys/kernel/config ] && mount -t configfs configfs /sys/kernel/config
[ -d /sys/kernel/debug ] && mount -t debugfs debugfs /sys/kernel/debug
# Disable the rate limit on /dev/kmsg, which is ten messages in five seconds.
echo on > /proc/sys/kernel/printk_devkmsg
# shellcheck source=/dev/null # generated for each guest
# Keep the port open from now on, because opening and closing it discards pending input.
exec 3<> /dev/ttyS1
stty raw -echo < /dev/ttyS1
if [ -n "$SNAPSHOT" ]; then
    # The host takes the snapshot while the second grep waits. A restored guest has a new VM generation ID, which makes the
    # kernel reseed its random number generator. Otherwise all guests would choose the same heartbeat generation.
    echo "ready for the snapshot" > /dev/kmsg
    {
        grep -q "ready for the snapshot"
        echo "@@done 0" > /dev/ttyS1
        grep -q "crng reseeded due to virtual machine fork"
    } < /dev/kmsg
    echo 1 > /sys/bus/pci/rescan
fi
echo "@@done 0" > /dev/ttyS1
# Reading the port as a script keeps the shell from being interactive: no prompt, no echo.
exec sh /dev/ttyS1 > /dev/ttyS1 2>&1 < /dev/null
