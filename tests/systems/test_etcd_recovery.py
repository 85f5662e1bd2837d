"""etcd stays usable after what its operators do: enabling authentication, and disaster recovery."""

import pytest

from cutheal import ApiError, Unreachable, Unsupported
from cutheal.systems import Etcd
from cutheal.systems.admin.etcd_gateway import EtcdGateway
from tests.systems.contract import require, within_s

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(cluster_factory):
    return cluster_factory(program=require(Etcd()))


def enable_authentication(cluster):
    api = cluster.leader().api
    api.rpc("auth/user/add", name="root", password="secret")
    api.rpc("auth/role/add", name="root")
    api.rpc("auth/user/grant", user="root", role="root")
    api.rpc("auth/enable")


@pytest.mark.parametrize("also_guarded", [(), ("maintenance/", "cluster/")])
@pytest.mark.cutheal_accept("idle-fault", reason="it examines the servers, and needs no client")
def test_with_authentication_it_forms_and_fails_over_but_refuses_what_needs_a_login(
    cluster, monkeypatch, also_guarded
):
    """Later versions of etcd demand a login for more methods than the installed one may."""
    enable_authentication(cluster)
    rpc = EtcdGateway.rpc

    def guarded(api, method, **body):
        return rpc(api, "auth/role/list") if method.startswith(also_guarded) else rpc(api, method, **body)

    monkeypatch.setattr(EtcdGateway, "rpc", guarded)
    cluster.wait_ready(within_s=within_s(cluster))
    for by in ("switchover", "kill"):
        old = cluster.leader()
        assert cluster.fail_over(by=by) is not old
    with pytest.raises(Unsupported, match="majority"):
        cluster.fail_over()
    cluster.restore()

    with pytest.raises(Unsupported, match="authentication"):
        old.restart(wipe=True)
    assert old.is_running
    with pytest.raises(Unsupported, match="authentication"), cluster.check("set"):
        pass
    with pytest.raises(Unsupported, match="authentication"):
        cluster.check_replication("no_fault")


def test_a_refusal_for_a_missing_login_does_not_pass_for_a_quorum(cluster):
    enable_authentication(cluster)
    cluster.wait_ready(within_s=within_s(cluster))
    leader = cluster.leader()
    cluster.isolate(leader)
    with pytest.raises((ApiError, Unreachable)):
        Etcd().write(leader, [], None)
    with pytest.raises((ApiError, Unreachable)):
        Etcd().form([leader])


def test_wiped_members_join_a_cluster_that_was_forced_down_to_one(cluster):
    first, second, survivor = cluster.nodes
    survivor.api.write_key("color", "red")
    for node in cluster.nodes:
        node.terminate()  # After a kill, the flag can drop a write from the log that the database keeps.
    survivor.restart(program=Etcd(settings={"force-new-cluster": True}))
    cluster.wait_until(lambda: survivor.api.write_key("size", "large"), None, within_s=within_s(cluster))

    second.restart(wipe=True)
    cluster.wait_until(lambda: second.api.read_key("size"), "large".__eq__, within_s=within_s(cluster))
    with pytest.raises(Unsupported, match="two members"):
        second.restart(wipe=True)
    first.restart(wipe=True)
    cluster.wait_ready(within_s=within_s(cluster))
    assert [node.api.read_key("color") for node in cluster.nodes] == ["red"] * 3
