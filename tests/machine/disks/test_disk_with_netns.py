"""A command that runs on a node's host sees the node's simulated disk."""

import pytest

from cutheal import Command, ExternalProgram, LogLine

STORE = ExternalProgram(
    Command(["sh", "-c", "echo acknowledged > record; echo stored; exec sleep 99"], netns=True),
    ready=LogLine("stored"),
)


@pytest.mark.cluster(program=STORE, nodes=1, disk=True)
def test_a_command_reads_and_syncs_what_the_node_has_written(cluster):
    """It can also read the disk while the node is down."""
    s1, host = cluster["s1"], cluster.host("s1")
    record = s1.data_dir / "record"
    assert host.run(["sh", "-c", f"cat {record} && sync"]).stdout == "acknowledged\n"
    assert not s1.lose_power()
    assert host.run(["cat", record]).stdout == "acknowledged\n"
