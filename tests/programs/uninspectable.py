"""Nodes whose processes cannot be inspected, like a server that has switched users in a container.

`test_daemon.py` runs these tests without CAP_SYS_PTRACE.
"""

import sys

import pytest

from cutheal import Command, ExternalProgram, FaultNotApplied, Unsupported
from tests.programs.test_same_ports import SERVER

HIDE = "import ctypes; ctypes.CDLL(None).prctl(4, 0)"  # PR_SET_DUMPABLE

CALL_S1 = f"""
{HIDE}
import os, threading, urllib.request

while not threading.Event().wait(0.1):
    try:
        urllib.request.urlopen(os.environ["S1"]).read()
    except OSError as error:
        print(error, flush=True)
"""


def pair(cluster_factory, peer):
    """Start two nodes that cannot be inspected, and that contact their peer at this address."""
    serve = f"{HIDE}\n{SERVER[2]}"
    return cluster_factory(nodes=2, program=ExternalProgram(Command([*SERVER[:2], serve, *SERVER[3:], peer])))


def wait_until_peer_responds(cluster, node):
    """Allow much time, because an unidentified caller is searched for in all processes of the machine."""
    cluster.wait_until(lambda: node.api.get("/peer").text, "hello", within_s=1000)


def test_a_cut_of_advertised_addresses_is_refused(cluster_factory):
    """The proxies would reject every unidentified caller, even one on the same side."""
    cluster = pair(cluster_factory, "{nodes[s1]}")
    s1, s2 = cluster.nodes
    with pytest.raises(Unsupported, match="SYS_PTRACE"):
        cluster.partition([s1], [s2])
    wait_until_peer_responds(cluster, s2)


def test_link_cuts_and_process_faults_still_work(cluster_factory):
    """They do not need to identify callers."""
    cluster = pair(cluster_factory, "{peers}")
    s1, s2 = cluster.nodes
    with cluster.partition([s1], [s2]):
        assert s2.api.get("/peer").text == "no answer"
    s2.pause()
    s2.resume()
    s2.restart()
    wait_until_peer_responds(cluster, s2)


@pytest.mark.cutheal_accept("unwatched-bypass", reason="the worker hides its memory")
def test_rejecting_a_hidden_worker_on_the_same_side_is_reported(cluster_factory):
    """Its server can be inspected, so the problem appears only during the cut."""
    command = ["sh", "-c", f'{sys.executable} -c "$0" & exec {sys.executable} -m http.server "$@"', CALL_S1]
    program = ExternalProgram(Command([*command, "{port}"], env={"S1": "http://{nodes[s1]}"}))
    cluster = cluster_factory(nodes=3, program=program)
    s1, s2, s3 = cluster.nodes
    with pytest.raises(FaultNotApplied) as caught, cluster.partition([s1, s2], [s3]):
        cluster.wait_until(lambda: s2.has_logged("reset by peer"), True, within_s=1000)
    assert "SYS_PTRACE" in caught.value.wrong[0]
