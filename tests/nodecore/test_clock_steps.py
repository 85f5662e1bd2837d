"""A node keeps its timers and its connections when its wall clock jumps.

These tests matter most on a Python that measures the timeouts of locks on the wall clock. `.ci/run --all`
runs them on such a build, that of conda-forge.
"""

from contextlib import closing
from http.client import HTTPConnection

import pytest

from cutheal.harness.machine.clocks.skew import CAN_SET_CLOCKS
from cutheal.harness.nodecore_program.client import Instance

INSTANCE = Instance("127.0.0.1", 9)

WITHIN_S = 400.0

pytestmark = pytest.mark.skipif(not CAN_SET_CLOCKS, reason="needs Linux on x86-64")


@pytest.mark.cluster(nodes=1, grow_to=2)
def test_a_node_whose_clock_is_ahead_rereads_its_members_file(cluster):
    s1 = cluster["s1"]
    with s1.clock("+1h"):
        s2 = cluster.add_node()
        assert s2.address in s1.api.members()


@pytest.mark.cluster(nodes=1)
def test_a_node_whose_clock_is_ahead_expires_an_instance_without_heartbeats(cluster):
    s1 = cluster["s1"]
    mark = s1.log.mark()
    with s1.clock("+1h"):
        s1.api.register("orders", INSTANCE)
        # Polling with requests would run the timers that are due, so the test watches the log.
        s1.log.wait_for("event=instance_removed", mark, within_s=WITHIN_S)


@pytest.mark.cluster(nodes=1)
def test_a_clock_that_jumps_ahead_does_not_make_connections_look_idle(cluster):
    s1 = cluster["s1"]
    with closing(HTTPConnection(s1.host, s1.port, timeout=60)) as connection:

        def status():
            connection.request("GET", "/cutheal/state")
            with connection.getresponse() as response:
                response.read()
                return response.status

        assert status() == 200
        with s1.clock("+1h"):
            for _ in range(2):  # The server looks for idle connections between two requests.
                s1.api.members()
            assert [status(), status()] == [200, 200]


@pytest.mark.cluster(nodes=3, cp=True)
def test_a_node_whose_clock_is_behind_waits_for_raft_and_stops_cleanly(cluster):
    s1 = cluster["s1"]
    with s1.clock("-1h"):
        s1.api.register("orders", INSTANCE, ephemeral=False)
        assert s1.terminate().status == 0
