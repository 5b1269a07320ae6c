#!/bin/sh
# A cluster stack for one lab node: Corosync, the uo2cb bridge with fence-peer, Pacemaker, the resource agent
# ocf:uo2cb:group, and a fence agent that kills lab nodes. Run it as root:
#
#     uo2cb lab check -- tools/examples/pacemaker.sh
#     uo2cb lab up --net namespaces -- tools/examples/pacemaker.sh
set -eu
region=${UO2CB_REGION:-R}
UO2CB_LAB=$(realpath "${UO2CB_LAB:-lab}")
export UO2CB_LAB
cd /sys/kernel/config/cluster/c/node
nodes=$(echo *)
# o2cb's node numbers can start at 0, which Corosync rejects.
nodeid() { echo $(($(cat "$1/num") + 1)); }

# Give Corosync and Pacemaker private directories, so that the host's files are not touched.
for dir in /dev/shm /etc/corosync /var/lib/corosync /var/lib/pacemaker /usr/lib/ocf/resource.d; do
    mount -t tmpfs none "$dir"
done
uo2cb examples ocf/group | install -D /dev/stdin /usr/lib/ocf/resource.d/uo2cb/group
uo2cb examples ocf/fence-peer | install /dev/stdin /etc/corosync/fence-peer
install -d /run/resource-agents
install -d -o hacluster -g haclient /run/crm /var/lib/pacemaker/cib /var/lib/pacemaker/cores /var/lib/pacemaker/pengine
# All nodes share one key. It need not be secret in a lab. For a real cluster, use corosync-keygen.
printf %0128d 0 >/etc/corosync/authkey
cat >/etc/corosync/corosync.conf <<END
totem {
    version: 2
    cluster_name: lab
    transport: knet
    crypto_cipher: aes256
    crypto_hash: sha256
    token: 1000
    # Keep knet links up while a node is starved of CPU, so that only the token timeout decides membership.
    interface {
        knet_ping_interval: 200
        knet_ping_timeout: 1500
        knet_pong_count: 1
    }
}
system {
    # Without root, the node's socket buffers are smaller than Corosync requests.
    allow_knet_handle_fallback: yes
}
logging {
    to_stderr: yes
    to_syslog: no
}
quorum {
    provider: corosync_votequorum
}
nodelist {
$(for node in $nodes; do
    printf '    node {\n        name: %s\n        nodeid: %s\n        ring0_addr: %s\n    }\n' \
        "$node" "$(nodeid "$node")" "$(cat "$node/ipv4_address")"
done)
}
END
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
off | reboot) uo2cb lab kill "$node" ;;
esac
END
chmod +x /usr/sbin/fence_lab
cat >/var/lib/pacemaker/cib/cib.xml <<END
<cib validate-with="pacemaker-3.0" admin_epoch="1" epoch="1" num_updates="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="stonith" name="stonith-enabled" value="true"/>
        <!-- A node cannot unmount without quorum, so it freezes until it is fenced or regains quorum. -->
        <nvpair id="quorum" name="no-quorum-policy" value="freeze"/>
        <nvpair id="load" name="load-threshold" value="2000%"/>
        <!-- How long the first nodes wait for the others at startup. -->
        <nvpair id="first" name="dc-deadtime" value="5s"/>
        <!-- A lost reply stalls the cluster for the operation's timeout plus this delay (60 s each by default). -->
        <nvpair id="network" name="cluster-delay" value="3s"/>
        <nvpair id="fence" name="stonith-timeout" value="10s"/>
      </cluster_property_set>
    </crm_config>
    <!-- List all nodes, so that Pacemaker fences any that are missing at startup. -->
    <nodes>
$(for node in $nodes; do echo "      <node id=\"$(nodeid "$node")\" uname=\"$node\"/>"; done)
    </nodes>
    <resources>
      <primitive id="power" class="stonith" type="fence_lab">
        <instance_attributes id="power-parameters">
          <nvpair id="power-nodes" name="pcmk_host_list" value="$nodes"/>
        </instance_attributes>
      </primitive>
      <clone id="groups">
        <meta_attributes id="groups-options">
          <nvpair id="groups-retry" name="failure-timeout" value="10s"/>
          <nvpair id="groups-interleave" name="interleave" value="true"/>
        </meta_attributes>
        <primitive id="group" class="ocf" provider="uo2cb" type="group">
          <instance_attributes id="group-parameters">
            <nvpair id="group-region" name="region" value="$region"/>
            <nvpair id="group-command" name="command" value="$(command -v uo2cb)"/>
          </instance_attributes>
          <operations>
            <op id="group-start" name="start" interval="0" timeout="120s"/>
            <op id="group-monitor" name="monitor" interval="2s"/>
          </operations>
        </primitive>
      </clone>
    </resources>
    <constraints/>
    <op_defaults>
      <meta_attributes id="operations">
        <nvpair id="operations-timeout" name="timeout" value="10s"/>
      </meta_attributes>
    </op_defaults>
  </configuration>
  <status/>
</cib>
END
chown hacluster:haclient /var/lib/pacemaker/cib/cib.xml
chmod 600 /var/lib/pacemaker/cib/cib.xml

# A shutdown sends SIGTERM to all processes, but Pacemaker must stop first, then the bridge, and then Corosync.
trap : TERM
env --block-signal=TERM corosync -f &
corosync=$!
until corosync-cfgtool -s >/dev/null 2>&1; do
    kill -0 "$corosync"
    sleep 0.2
done
env --block-signal=TERM uo2cb bridge corosync --fence-peer /etc/corosync/fence-peer &
bridge=$!
until uo2cb bridge status >/dev/null 2>&1; do
    kill -0 "$bridge"
    sleep 0.2
done

log=/run/pacemaker.log
tail -qF "$log" 2>/dev/null &
# Pacemaker reboots the host when it panics. To prevent that, drop CAP_SYS_BOOT, and cover /proc/sysrq-trigger.
[ ! -f /proc/sysrq-trigger ] || mount --bind /dev/null /proc/sysrq-trigger
PCMK_logfile=$log setpriv --bounding-set=-sys_boot --inh-caps=-sys_boot pacemakerd >/dev/null 2>&1 || true
kill $! || true
for daemon in "$bridge" "$corosync"; do
    kill -INT "$daemon" || true
    wait "$daemon" || true
done
