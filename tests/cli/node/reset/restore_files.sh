#!/bin/sh -e
# Changes the tree, the private files and a semaphore. The state must be the same after each reset.
c=/sys/kernel/config/cluster/c

semget() { perl -le "print defined(semget(77, 1, $1)) ? 'True' : 'False'"; }
state() {
    find /sys/kernel/config/ /etc/ocfs2 /etc/default/o2cb -printf '%p %m %y\n' | sort
    cat /etc/ocfs2/cluster.conf /etc/default/o2cb /sys/fs/ocfs2/cluster_stack /proc/sys/fs/ocfs2/nm/hb_ctl_path
    semget 0
}

before=$(state)
for _ in 1 2; do
    ln -s $c/node/n1 $c/heartbeat/R/n1
    mkdir $c/node/n3 /etc/ocfs2/new
    touch /etc/ocfs2/new/file
    chmod 500 /etc/ocfs2/new
    chmod 700 /etc/ocfs2 /sys/kernel/config/cluster
    echo changed >> /etc/ocfs2/cluster.conf
    rm /etc/default/o2cb
    echo pcmk > /sys/fs/ocfs2/cluster_stack
    echo /bin/true > /proc/sys/fs/ocfs2/nm/hb_ctl_path
    test "$(semget 01600)" = True

    uo2cb reset
    test "$(state)" = "$before" || { echo "$before"; state; exit 1; } >&2
done
uo2cb status --json
