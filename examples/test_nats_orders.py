"""NATS JetStream under random faults: no acknowledged message is lost.

Copy this file as it is. It needs `apt install nats-server`, and no client library.
"""

import pytest

from cutheal import WorkloadPlan
from cutheal.systems import Nats


@pytest.mark.cluster(program=Nats(), speed=10)
def test_no_acknowledged_message_is_lost(cluster):
    # With a key of its own, each run of a search gets a new cluster, and so a stream that is still young.
    plan = WorkloadPlan(clients=6, keys=["orders"], mix={"add": 1}, think_real_s=0.01)
    with cluster.check("set", plan=plan, within_s=300), cluster.nemesis(for_s=60, dwell_s=15):
        pass
