<!--
Two nodes that mount two OCFS2 volumes. For real hosts, replace the nodes, the fence devices, and each volume's UUID,
device and directory. Each host must run `uo2cb mount` with the kernel mirror, and the Corosync bridge with the
program fence-peer; see `uo2cb help pacemaker-agent`.
-->
<cib validate-with="pacemaker-3.0" admin_epoch="1" epoch="1" num_updates="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="options-fencing" name="stonith-enabled" value="true"/>
        <nvpair id="options-fence-timeout" name="stonith-timeout" value="120s"/>
        <!-- A node cannot unmount without quorum, so it freezes until it is fenced or regains quorum. -->
        <nvpair id="options-quorum" name="no-quorum-policy" value="freeze"/>
        <!-- Above this load, Pacemaker runs one action at a time, so a blocked stop would delay the fence. -->
        <nvpair id="options-load" name="load-threshold" value="2000%"/>
      </cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="n1"/>
      <node id="2" uname="n2"/>
    </nodes>
    <resources>
      <primitive id="power-n1" class="stonith" type="fence_lab">
        <instance_attributes id="power-n1-parameters">
          <nvpair id="power-n1-host" name="pcmk_host_list" value="n1"/>
          <!-- After a partition, each node tries to fence the other. This delay lets n1 win. -->
          <nvpair id="power-n1-delay" name="pcmk_delay_base" value="30s"/>
        </instance_attributes>
      </primitive>
      <primitive id="power-n2" class="stonith" type="fence_lab">
        <instance_attributes id="power-n2-parameters">
          <nvpair id="power-n2-host" name="pcmk_host_list" value="n2"/>
        </instance_attributes>
      </primitive>

      <clone id="group-a-clone">
        <meta_attributes id="group-a-options">
          <nvpair id="group-a-interleave" name="interleave" value="true"/>
        </meta_attributes>
        <primitive id="group-a" class="ocf" provider="uo2cb" type="group">
          <instance_attributes id="group-a-parameters">
            <nvpair id="group-a-region" name="region" value="AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"/>
          </instance_attributes>
          <operations>
            <op id="group-a-monitor" name="monitor" interval="10s"/>
          </operations>
        </primitive>
      </clone>
      <clone id="files-a-clone">
        <meta_attributes id="files-a-options">
          <nvpair id="files-a-interleave" name="interleave" value="true"/>
        </meta_attributes>
        <primitive id="files-a" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="files-a-parameters">
            <nvpair id="files-a-device" name="device" value="/dev/vda"/>
            <nvpair id="files-a-directory" name="directory" value="/srv/a"/>
            <nvpair id="files-a-type" name="fstype" value="ocfs2"/>
          </instance_attributes>
          <operations>
            <op id="files-a-monitor" name="monitor" interval="20s"/>
          </operations>
        </primitive>
      </clone>

      <clone id="group-b-clone">
        <meta_attributes id="group-b-options">
          <nvpair id="group-b-interleave" name="interleave" value="true"/>
        </meta_attributes>
        <primitive id="group-b" class="ocf" provider="uo2cb" type="group">
          <instance_attributes id="group-b-parameters">
            <nvpair id="group-b-region" name="region" value="BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB"/>
          </instance_attributes>
          <operations>
            <op id="group-b-monitor" name="monitor" interval="10s"/>
          </operations>
        </primitive>
      </clone>
      <clone id="files-b-clone">
        <meta_attributes id="files-b-options">
          <nvpair id="files-b-interleave" name="interleave" value="true"/>
        </meta_attributes>
        <primitive id="files-b" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="files-b-parameters">
            <nvpair id="files-b-device" name="device" value="/dev/vdb"/>
            <nvpair id="files-b-directory" name="directory" value="/srv/b"/>
            <nvpair id="files-b-type" name="fstype" value="ocfs2"/>
          </instance_attributes>
          <operations>
            <op id="files-b-monitor" name="monitor" interval="20s"/>
          </operations>
        </primitive>
      </clone>
    </resources>
    <constraints>
      <rsc_order id="order-a" first="group-a-clone" then="files-a-clone"/>
      <rsc_colocation id="colocation-a" rsc="files-a-clone" with-rsc="group-a-clone" score="INFINITY"/>
      <rsc_order id="order-b" first="group-b-clone" then="files-b-clone"/>
      <rsc_colocation id="colocation-b" rsc="files-b-clone" with-rsc="group-b-clone" score="INFINITY"/>
    </constraints>
    <op_defaults>
      <meta_attributes id="operations">
        <!-- An operation that uses a volume can wait for a fence and the recovery. -->
        <nvpair id="operations-timeout" name="timeout" value="180s"/>
      </meta_attributes>
    </op_defaults>
  </configuration>
  <status/>
</cib>
