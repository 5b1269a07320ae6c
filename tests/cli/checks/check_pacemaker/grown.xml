<configuration>
  <!-- As from `pcs cluster cib` with its option for the configuration alone. The password of root is top-secret. -->
  <crm_config>
    <cluster_property_set id="options">
      <nvpair id="fencing" name="fencing-enabled" value="true"/>
    </cluster_property_set>
  </crm_config>
  <nodes/>
  <resources>
    <group id="shop">
      <primitive id="shop-fs" class="ocf" provider="heartbeat" type="Filesystem"/>
      <primitive id="shop-cache" class="systemd" type="memcached">
        <meta_attributes id="shop-cache-meta">
          <nvpair id="shop-cache-role" name="target-role" value="Stopped"/>
        </meta_attributes>
      </primitive>
      <primitive id="shop-web" class="systemd" type="nginx"/>
    </group>
    <template id="outlet" class="stonith" type="fence_apc">
      <instance_attributes id="outlet-attributes">
        <nvpair id="outlet-password" name="password" value="top-secret"/>
        <nvpair id="outlet-map" name="pcmk_host_map" value="n2:1;n1.example.org:2"/>
        <nvpair id="outlet-delay" name="pcmk_delay_base" value="n2:10s;n1.example.org:0s"/>
      </instance_attributes>
    </template>
    <primitive id="left" template="outlet"/>
    <primitive id="right" template="outlet">
      <instance_attributes id="right-attributes">
        <nvpair id-ref="outlet-password" name="passwd"/>
      </instance_attributes>
    </primitive>
    <primitive id="dump" class="stonith" type="fence_kdump"/>
  </resources>
  <constraints/>
  <fencing-topology>
    <fencing-level id="first" index="1" target-pattern="n.*" devices="dump"/>
    <fencing-level id="both-outlets" index="2" target-pattern="n.*" devices="left,right"/>
  </fencing-topology>
  <alerts>
    <alert id="mail" path="/usr/local/bin/alert">
      <recipient id="mail-to" value="https://top-secret@example.org"/>
    </alert>
  </alerts>
</configuration>
