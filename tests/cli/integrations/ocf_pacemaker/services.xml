<configuration>
  <resources>
    <primitive id="database" class="ocf" provider="test" type="service"/>
    <primitive id="web" class="ocf" provider="test" type="service">
      <operations>
        <op id="web-stop" name="stop" interval="0" timeout="1h"/>
      </operations>
    </primitive>
  </resources>
  <constraints>
    <rsc_location id="database-not-on-n1" rsc="database" node="n1" score="-INFINITY"/>
    <rsc_location id="database-not-on-n2" rsc="database" node="n2" score="-INFINITY"/>
    <rsc_location id="web-on-n1" rsc="web" node="n1" score="INFINITY"/>
    <rsc_order id="web-after-database" first="database" then="web"/>
    <rsc_order id="web-after-filesystems" first="filesystems" then="web"/>
    <rsc_colocation id="web-with-filesystems" rsc="web" with-rsc="filesystems" score="INFINITY"/>
  </constraints>
</configuration>
