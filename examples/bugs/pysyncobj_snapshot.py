"""PySyncObj 0.3.17 loses a write that a deposed leader acknowledges while it catches up from a snapshot.

Needs `pip install pysyncobj==0.3.17`. `cutheal explore` finds a schedule under which it fails.
"""

import sys
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, HttpOk, http_route

pytest.importorskip("pysyncobj")

NODE = Path(__file__).parent / "pysyncobj_store" / "node.py"
STORE = ExternalProgram(
    Command([sys.executable, str(NODE), "{name}"], port=8000, netns=True),
    ready=HttpOk("/leader"),
    leader="/leader",
    boot_real_s=60,
    timeout_s=0.4,
)


@pytest.mark.cluster(program=STORE)
def test_no_acknowledged_write_is_lost(cluster):
    with cluster.check("set", http_route("/sets/{key}")), cluster.nemesis(for_s=20, dwell_s=3):
        pass
