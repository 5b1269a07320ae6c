<cib validate-with="pacemaker-3.0" admin_epoch="1" epoch="1" num_updates="0">
  <!-- A typical two-node cluster with one fence device per node. It has a flaw that the Pacemaker check finds. -->
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="fencing" name="stonith-enabled" value="true"/>
      </cluster_property_set>
    </crm_config>
    <nodes/>
    <resources>
      <group id="shop">
        <primitive id="shop-fs" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="shop-fs-attributes">
            <nvpair id="shop-fs-device" name="device" value="/dev/shop"/>
          </instance_attributes>
          <operations><op id="shop-fs-monitor" name="monitor" interval="10s"/></operations>
        </primitive>
        <primitive id="shop-web" class="systemd" type="nginx"/>
      </group>
      <primitive id="power-nord" class="stonith" type="fence_ipmilan">
        <instance_attributes id="power-nord-attributes">
          <nvpair id="power-nord-host" name="pcmk_host_list" value="nord"/>
          <nvpair id="power-nord-password" name="password" value="secret"/>
        </instance_attributes>
      </primitive>
      <primitive id="power-sued" class="stonith" type="external/ipmi">
        <instance_attributes id="power-sued-attributes">
          <nvpair id="power-sued-host" name="hostname" value="sued"/>
        </instance_attributes>
      </primitive>
    </resources>
    <constraints/>
  </configuration>
  <status/>
</cib>
