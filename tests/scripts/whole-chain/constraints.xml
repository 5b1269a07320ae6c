<!-- `web` runs on n1, and depends on volume a and on `database`, which runs on n2. It must therefore stop when n2 fails. -->
<rsc_location id="database-on-n2" rsc="database" node="n1" score="-INFINITY"/>
<rsc_location id="web-on-n1" rsc="web" node="n2" score="-INFINITY"/>
<rsc_order id="web-after-database" first="database" then="web"/>
<rsc_order id="web-after-files" first="files-a-clone" then="web"/>
<rsc_colocation id="web-with-files" rsc="web" with-rsc="files-a-clone" score="INFINITY"/>
<rsc_order id="writer-a-after-files" first="files-a-clone" then="writer-a-clone"/>
<rsc_colocation id="writer-a-with-files" rsc="writer-a-clone" with-rsc="files-a-clone" score="INFINITY"/>
<rsc_order id="writer-b-after-files" first="files-b-clone" then="writer-b-clone"/>
<rsc_colocation id="writer-b-with-files" rsc="writer-b-clone" with-rsc="files-b-clone" score="INFINITY"/>
