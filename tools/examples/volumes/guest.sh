#!/bin/sh
# Usage: guest.sh SERVICE...
#
# Starts `corosync`, `bridge` or `pacemaker` in a guest of run.sh, as an init system would. The current directory must
# contain cib.xml, fence-peer and the resource agents, as agents/PROVIDER/TYPE.
# With WAIT_FOR_ALL=0, the node starts without its peer.
set -eu
: "${UO2CB_NODE:?run this script only in a guest of a lab}"

install_fence_agent() {
    cat >/usr/sbin/fence_lab <<'END'
#!/bin/sh
# Pacemaker passes the action on standard input (`action=reboot`) or as `-o metadata`.
[ "${1:-}" = -o ] && action=$2 || while IFS='=' read -r name value; do
    case $name in action) action=$value ;; port) node=$value ;; esac
done
case $action in
metadata)
    echo '<?xml version="1.0"?><resource-agent name="fence_lab" shortdesc="Fences lab nodes"><longdesc/>
        <parameters><parameter name="port"><content type="string"/></parameter></parameters>
        <actions><action name="off"/><action name="reboot"/><action name="monitor"/><action name="metadata"/></actions></resource-agent>'
    ;;
off | reboot)
    record=$(mktemp "$FENCE_RECORDS/$UO2CB_NODE-fences-$node.XXXXXX") && sync "$record"
    uo2cb lab kill "$node"
    ;;
esac
END
    chmod +x /usr/sbin/fence_lab
}

start_corosync() {
    # All nodes share one key. It need not be secret in a lab. For a real cluster, use corosync-keygen.
    printf %0128d 0 >/etc/corosync/authkey
    # The timeouts are long, because an emulated guest can stall for seconds.
    cat >/etc/corosync/corosync.conf <<END
totem {
    version: 2
    cluster_name: lab
    transport: knet
    crypto_cipher: aes256
    crypto_hash: sha256
    token: 15000
    consensus: 18000
    join: 1000
}
system {
    sched_rr: no
}
logging {
    to_stderr: yes
    to_syslog: no
    timestamp: on
}
quorum {
    provider: corosync_votequorum
    two_node: 1
    wait_for_all: ${WAIT_FOR_ALL:-1}
}
nodelist {
    node {
        name: n1
        nodeid: 1
        ring0_addr: 10.9.0.1
    }
    node {
        name: n2
        nodeid: 2
        ring0_addr: 10.9.0.2
    }
}
END
    nice -n -10 corosync -f &
    until grep -q @votequorum /proc/net/unix; do sleep 1; done
}

start_bridge() {
    case $services in *pacemaker*) set -- --fence-peer "$PWD/fence-peer" ;; esac
    nice -n -10 uo2cb bridge corosync "$@" &
    until uo2cb bridge status >/dev/null 2>&1; do sleep 1; done
}

# Pacemaker's log file is too verbose for an emulated guest. Its syslog messages are not.
print_syslog() {
    rm -f /dev/log
    perl -MSocket -e '
        socket(my $log, AF_UNIX, SOCK_DGRAM, 0);
        bind($log, pack_sockaddr_un("/dev/log"));
        chmod(0666, "/dev/log");
        $| = 1;
        print s/^<\d+>|\s+$//gr, "\n" while defined recv($log, $_, 4096, 0);'
}

start_pacemaker() {
    cp -R agents/. /usr/lib/ocf/resource.d
    install -d /run/resource-agents /run/schemas
    install -d -o hacluster -g haclient /run/crm /var/lib/pacemaker/cib /var/lib/pacemaker/cores /var/lib/pacemaker/pengine
    install -o hacluster -g haclient -m 600 cib.xml /var/lib/pacemaker/cib
    print_syslog &

    # Each of Pacemaker's programs loads all schemas in this directory, which is slow without KVM.
    cp /usr/share/pacemaker/pacemaker-3.0.rng /run/schemas
    env --chdir / PCMK_logfile=none PCMK_ipc_type=socket pacemakerd &
}

# A short PATH and these settings save time in each of the many programs that the agents start.
PATH=/usr/bin:/usr/sbin:$(dirname "$(command -v uo2cb)")
export GNUTLS_NO_IMPLICIT_INIT=1 LC_ALL=C PCMK_schema_directory=/run/schemas FENCE_RECORDS="$PWD/fences"
umask 022

for dir in /dev/shm /etc/corosync /var/lib/corosync /var/lib/pacemaker; do
    mount -t tmpfs -o X-mount.mkdir none "$dir"
done
mkdir -p /srv/a /srv/b
install_fence_agent

services=$*
for service; do "start_$service"; done
wait
