"""What cutheal observes of a node counts as its own call, to which no cut of a client host applies."""

import pytest

from cutheal import ExternalProgram, Wsgi
from cutheal.harness.cluster.nodes.host_sockets import is_own_call
from tests.replication.stores.last_writer_wins import make_app

OBSERVATIONS = {
    "view": lambda cluster: cluster["s1"].view(),
    "wait_converged": lambda cluster: cluster.wait_converged(within_s=30),
    "leader": lambda cluster: cluster.leader(),
    "describe": lambda cluster: cluster.describe(),
}


@pytest.fixture(scope="module")
def observed(cluster_factory_module):
    calls = []

    def noting(result):
        return lambda _api: calls.append(is_own_call()) or result

    program = ExternalProgram(Wsgi(make_app), data=noting({}), leader=noting("s1"))
    return cluster_factory_module(program=program, nodes=2), calls


@pytest.mark.parametrize("name", OBSERVATIONS)
def test_the_functions_of_a_program_run_outside_the_hosts(observed, name):
    cluster, calls = observed
    calls.clear()
    OBSERVATIONS[name](cluster)
    assert set(calls) == {True}
    assert not is_own_call()
