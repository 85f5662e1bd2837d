import sys

import pytest

from cutheal import BadSpec, ProgramError
from cutheal.systems import Nodecore
from tests.doubles.local_cp import GIVEN_UP, BrokenNodecore
from tests.systems import applications
from tests.systems.contract import Contract, wait_for_writes

REQUEST_TIMEOUT_S = 20
"""How long Raft retries a write, at the default time scale."""


class TestNodecore(Contract):
    system = Nodecore()
    speed = 5
    application = applications.NodecoreApplication
    setting = ("timings.list_cache_s", 7)
    rejected = {"timings.verfy_s": 10}
    is_linearizable = True

    def read_setting(node):
        return node.api.get("/nacos/v1/ns/instance/list", serviceName="orders").json()["cacheMillis"] // 1000


def test_the_default_cluster_has_the_url_and_the_addresses_of_the_system(cluster):
    s1, s2, s3 = cluster.nodes
    s1.kill()
    assert list(map(str, cluster.addresses)) == [s2.address, s3.address, s1.address]
    assert cluster.url == f"{s2.address},{s3.address},{s1.address}"


@pytest.mark.cluster(cp=True)
@pytest.mark.parametrize("model", ["set", "register"])
def test_the_default_cluster_has_the_workloads_of_the_system(cluster, model):
    with cluster.check(model, within_s=600) as clients:
        wait_for_writes(cluster, clients)
        cluster.fail_over()
        wait_for_writes(cluster, clients)


@pytest.mark.cluster(cp=True, program=BrokenNodecore(broken="acknowledges_early"))
def test_the_default_workload_finds_a_write_that_was_acknowledged_too_early(cluster):
    def write_to_a_leader_that_is_cut_off():
        leader = cluster.wait_leader(within_s=600)
        with cluster.check("set", nodes=[leader], within_s=20) as clients:
            wait_for_writes(cluster, clients)
            with cluster.isolate(leader):
                wait_for_writes(cluster, clients)
                cluster.wait_leader(
                    within_s=600, among=[node for node in cluster.nodes if node is not leader]
                )
                clients.stop()
                # After an earlier heal, the node would pass its pending writes on to the new leader.
                leader.log.wait_for(GIVEN_UP)
                cluster.run_for(REQUEST_TIMEOUT_S)
            cluster.wait_until(lambda: leader.raft.state, "follower", within_s=600)
            cluster.wait_leader(within_s=600)

    with pytest.raises(AssertionError, match="lost"):
        write_to_a_leader_that_is_cut_off()


def test_bin_dir_selects_the_python_that_runs_the_nodes(cluster_factory, tmp_path):
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\necho another release\nexec {sys.executable} "$@"\n')
    python.chmod(0o755)
    cluster = cluster_factory(program=Nodecore(nodes=1, bin_dir=tmp_path, profile="corrected"), speed=5)
    assert cluster.nodes[0].has_logged("another release")
    assert cluster.nodes[0].raft.state == "leader"


def test_the_keywords_of_the_default_cluster_are_refused_for_the_system(cluster_factory):
    with pytest.raises(BadSpec, match="profile"):
        cluster_factory(program=Nodecore(), profile="corrected")
    with pytest.raises(ProgramError, match="profile"):
        cluster_factory(program=Nodecore(profile="fixed"))
