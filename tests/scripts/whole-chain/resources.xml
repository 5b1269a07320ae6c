<!-- The test adds these resources to the example's CIB. -->
<primitive id="database" class="ocf" provider="test" type="service"/>
<primitive id="web" class="ocf" provider="test" type="service"/>
<clone id="writer-a-clone">
  <meta_attributes id="writer-a-options">
    <nvpair id="writer-a-interleave" name="interleave" value="true"/>
  </meta_attributes>
  <primitive id="writer-a" class="ocf" provider="test" type="service"/>
</clone>
<clone id="writer-b-clone">
  <meta_attributes id="writer-b-options">
    <nvpair id="writer-b-interleave" name="interleave" value="true"/>
  </meta_attributes>
  <primitive id="writer-b" class="ocf" provider="test" type="service"/>
</clone>
