"""Usage: cpython.py ARGUMENT...

Runs `python3 -m test ARGUMENT...`, and prints a line `NAME OUTCOME` for each test. The log goes to standard error.
"""

import os
import subprocess
import sys
from xml.etree import ElementTree

report = os.path.abspath("report.xml")
subprocess.run([sys.executable, "-m", "test", "--junit-xml", report, *sys.argv[1:]], stdout=sys.stderr, check=False)

for case in ElementTree.parse(report).iter("testcase"):
    if case.find("error") is not None or case.find("failure") is not None:
        outcome = "failed"
    elif case.find("skipped") is not None:
        outcome = "skipped"
    else:
        outcome = "passed"
    # A module that is skipped as a whole has an entry without a name.
    if name := case.get("name"):
        print(name, outcome)
os.remove(report)
