"""A command with a simulated disk has one seccomp listener for both its syncs and its destinations."""

import pytest

from cutheal import FaultNotApplied
from tests.network.proxies.test_watched_destinations import OUTSIDE, SENDERS, real_address, run


@pytest.mark.cluster(program=OUTSIDE, nodes=2, disk=True)
def test_a_node_with_a_disk_can_sync_and_is_watched_for_bypasses(cluster):
    s1, s2 = cluster.nodes
    with pytest.raises(FaultNotApplied), cluster.isolate(s1):
        run(s1, SENDERS["sendto"], real_address(s2))
    run(s1, f"Path({str(s1.data_dir / 'record')!r}).write_text('kept'); os.sync()")
    assert not s1.lose_power()
