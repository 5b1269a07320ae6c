<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" admin_epoch="1" epoch="1" num_updates="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="options-stonith" name="stonith-enabled" value="true"/>
        <!-- How long the first nodes wait for others; 20 s by default. -->
        <nvpair id="options-dc" name="dc-deadtime" value="2s"/>
        <!-- The test removes these two when all nodes are online. Until then, a slow node is not fenced or left out. -->
        <nvpair id="options-startup-fencing" name="startup-fencing" value="false"/>
        <nvpair id="options-stop-all" name="stop-all-resources" value="true"/>
      </cluster_property_set>
    </crm_config>
    <nodes/>
    <resources>
      <primitive id="power" class="stonith" type="fence_lab">
        <instance_attributes id="power-parameters">
          <nvpair id="power-lab" name="lab" value="FOLDER/lab"/>
          <nvpair id="power-delay" name="delay" value="FOLDER/delay"/>
          <nvpair id="power-hosts" name="pcmk_host_list" value="n1 n2 n3"/>
        </instance_attributes>
      </primitive>
      <clone id="groups">
        <meta_attributes id="groups-options">
          <nvpair id="groups-interleave" name="interleave" value="true"/>
        </meta_attributes>
        <primitive id="group" class="ocf" provider="uo2cb" type="group">
          <instance_attributes id="group-parameters">
            <nvpair id="group-region" name="region" value="R"/>
          </instance_attributes>
          <operations>
            <op id="group-monitor" name="monitor" interval="2s" timeout="20s"/>
          </operations>
        </primitive>
      </clone>
      <clone id="filesystems">
        <meta_attributes id="filesystems-options">
          <nvpair id="filesystems-interleave" name="interleave" value="true"/>
        </meta_attributes>
        <primitive id="filesystem" class="ocf" provider="test" type="filesystem">
          <instance_attributes id="filesystem-parameters">
            <nvpair id="filesystem-lab" name="lab" value="FOLDER/lab"/>
            <nvpair id="filesystem-folder" name="folder" value="FOLDER"/>
          </instance_attributes>
        </primitive>
      </clone>
    </resources>
    <constraints>
      <rsc_order id="order" first="groups" then="filesystems"/>
      <rsc_colocation id="together" rsc="filesystems" with-rsc="groups" score="INFINITY"/>
    </constraints>
  </configuration>
  <status/>
</cib>
