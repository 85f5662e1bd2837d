"""PySyncObj 0.3.7 forgets in a restart the members that were added since its last snapshot.

Needs `pip install pysyncobj==0.3.7`. The test passes with 0.3.8.
The bug report is https://github.com/bakwc/PySyncObj/issues/133.
"""

import sys
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, HttpOk, http_route

pytest.importorskip("pysyncobj")

NODE = Path(__file__).parent / "pysyncobj_store" / "growing_node.py"


def change_members(path, node, others):
    """Request a change unless all other nodes have made it, and return whether they have."""
    address = others[0].plan.links[node.name]
    is_done = all((address in other.api.get("/peers").json()) == (path == "/add") for other in others)
    if not is_done:
        others[0].api.post(path, json=address)
    return is_done


def join(node, others):
    if not change_members("/add", node, others):
        return False
    yield  # The library's manual starts a node after it has been added.
    return True


def leave(node, others):
    yield  # A leader cannot remove itself, so the node stops first.
    return change_members("/remove", node, others)


STORE = ExternalProgram(
    Command([sys.executable, str(NODE), "{port}", "{host}:{peer_port}", "{peers}"], netns=True),
    ready=HttpOk("/leader"),
    leader="/leader",
    join=join,
    leave=leave,
    boot_real_s=60,
)


@pytest.mark.cluster(program=STORE)
def test_new_members_survive_a_restart(cluster):
    cluster.check_replication("removed_node_returns", http_route("/keys/{key}"))
