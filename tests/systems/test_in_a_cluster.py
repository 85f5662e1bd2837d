"""What a test can do with any whole system. These use the ones that start fastest."""

import json
import os
import socket
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import psutil
import pytest

from cutheal import (
    BadSpec,
    Command,
    DistributedSystem,
    ExternalProgram,
    HttpOk,
    LogLine,
    NotInstalled,
    ProgramError,
    Unsupported,
)
from cutheal.harness import cli
from cutheal.systems import BY_NAME, Etcd, Nats, RedisCluster, RedisSentinel, ready_made
from tests.pages import page
from tests.search.examples.elected import REPORTS_ITS_ROLE
from tests.systems.contract import require

ECHO = "import signal, sys; print('got', *sys.argv[1:], open('file').read()); signal.pause()"
APP = ExternalProgram(
    Command(
        [sys.executable, "-c", ECHO, "{url[db]}", "{addresses[cache]}", "{addresses[cache][0].port}"],
        files={"file": '${url} ${addresses[0]} {"url": "{url[cache]}"}'},
        netns=True,
    ),
    ready=LogLine("got"),
)


@pytest.fixture(scope="module")
def two_systems(cluster_factory_module):
    return cluster_factory_module(nodes={"app": APP, "db": Etcd(), "cache": RedisSentinel()}, speed=2)


def test_placeholders_give_an_application_the_urls_and_leave_shell_variables_alone(two_systems):
    db, cache = two_systems["db"], two_systems["cache"]
    line = f"got {db.url} {','.join(map(str, cache.addresses))} {cache.addresses[0].port}"
    assert (
        f'{line} ${{url}} ${{addresses[0]}} {{"url": "{cache.url}"}}'
        in two_systems["app"].log.path.read_text()
    )


@pytest.mark.parametrize(
    "call",
    [
        lambda cluster: cluster.url,
        lambda cluster: cluster.addresses,
        lambda cluster: cluster.leader(),
        lambda cluster: cluster.fail_over(),
        lambda cluster: cluster.check("set"),
    ],
    ids=["url", "addresses", "leader", "fail_over", "check"],
)
def test_a_call_that_could_mean_several_systems_is_refused(two_systems, call):
    with pytest.raises(Unsupported, match=r"db.*cache"):
        call(two_systems)
    assert not any(node.disturbed for node in two_systems.nodes)


def test_only_the_application_inherits_the_environment(two_systems):
    def variables(name):
        return psutil.Process(two_systems[name].pid).environ()

    assert variables("app")["HOME"] == os.environ["HOME"] != variables("db-etcd1")["HOME"]
    assert "PYTEST_CURRENT_TEST" not in variables("db-etcd1")


@pytest.mark.cutheal_accept("idle-fault", reason="it examines the edges of the cuts")
def test_a_key_selects_a_system(two_systems):
    cluster = two_systems
    assert cluster.leader(among=["cache"]) is cluster["cache"].leader() is cluster["cache-redis1"]
    with cluster.isolate("db") as cut:
        assert ("db-etcd1", "app") in cut.edges
        assert ("db-etcd1", "db-etcd2") not in cut.edges
    with cluster.partition(["app"], ["cache"]) as cut:
        assert len(cut.edges) == 2 * len(cluster["cache"].nodes)
    with cluster.nemesis(nodes=["db"], faults=["pause"], for_s=4, dwell_s=1):
        pass
    paused = [node for node in cluster.nodes if node.disturbed]
    assert paused
    assert set(paused) <= set(cluster["db"].nodes)


def test_a_failover_affects_only_its_system_and_is_recorded_as_a_kill(two_systems):
    cluster = two_systems
    old = cluster["db"].wait_leader(within_s=120)
    with cluster["db"].check("register") as clients:
        cluster.wait_until(lambda: clients.acknowledged, bool, within_s=120)
        assert cluster.fail_over("db") in cluster["db"].nodes
    assert [node for node in cluster.nodes if not node.is_running] == [old]
    assert [entry.fault.node for entry in cluster.nemesis.done().faults if entry.kind == "kill"] == [old.name]
    assert str(cluster["db"].addresses[-1]) == old.address
    old.restart()


def test_a_client_host_reaches_a_system_and_is_cut_off_from_it(two_systems):
    client, address = two_systems.host("client"), two_systems["cache"].addresses[0]
    with client.enter():
        socket.create_connection(address, 10).close()
        with two_systems.isolate("cache", "refuse"), pytest.raises(ConnectionRefusedError):
            socket.create_connection(address, 10)


@pytest.mark.parametrize(
    ("arguments", "error"), [({"by": "pause"}, ValueError), ({"target": "db-etcd1"}, ValueError)]
)
def test_a_wrong_argument_of_a_failover_changes_nothing(two_systems, arguments, error):
    with pytest.raises(error):
        two_systems.fail_over(**{"target": "db"} | arguments)
    assert all(node.is_running for node in two_systems.nodes)


@pytest.mark.parametrize("new", [Nats(), Etcd(nodes=5)], ids=["another system", "another size"])
def test_an_upgrade_that_does_not_fit_is_refused_before_a_node_stops(two_systems, new):
    node = two_systems["db-etcd1"]
    pid = node.pid
    with pytest.raises(ProgramError, match="upgrade"):
        node.restart(program=new)
    assert node.pid == pid


@pytest.mark.cluster(program=Etcd(nodes=1))
def test_a_single_node_works_but_cannot_fail_over(cluster):
    assert cluster.leader() is cluster["etcd1"]
    with pytest.raises(Unsupported):
        cluster.fail_over()
    assert cluster["etcd1"].is_running


@pytest.mark.cluster(program=Nats(), speed=2)
def test_without_a_key_the_leader_is_that_of_the_only_stream_that_the_test_has_created(cluster):
    def create(name):
        config = {"name": name, "num_replicas": 1}
        created = cluster["nats1"].api.request(f"$JS.API.STREAM.CREATE.{name}", config)
        return cluster[created["cluster"]["leader"]]

    orders = create("orders")
    assert cluster.wait_leader(within_s=120) is orders
    invoices = create("invoices")
    with pytest.raises(Unsupported, match="invoices, orders"):
        cluster.fail_over()
    assert cluster.wait_leader(within_s=120, key="invoices") is invoices
    with pytest.raises(Unsupported, match="num_replicas=1"):
        cluster.fail_over(key="invoices")


@dataclass(frozen=True)
class Files(DistributedSystem):
    """A user's own system, in which the first node that runs leads."""

    name = "files"

    def programs(self, prefix):
        command = Command([sys.executable, "-m", "http.server", "8000"], netns=True, port=8000)
        server = ExternalProgram(
            command, ready=HttpOk("/"), leader=lambda api: "leader" in api.get("/").text, boot_real_s=60
        )
        return dict.fromkeys([f"{prefix}a", f"{prefix}b"], server)

    def url(self, addresses):
        return f"http://{addresses[0]}/"

    def form(self, nodes):
        if not any((node.data_dir / "leader").exists() for node in nodes):
            (nodes[0].data_dir / "leader").touch()

    def promote(self, old, others):
        (old.data_dir / "leader").rename(others[0].data_dir / "leader")

    def write(self, leader, others, key):
        leader.api.get("/leader")


@pytest.mark.cluster(program=Files())
@pytest.mark.cutheal_accept("idle-fault", reason="it examines the servers, and needs no client")
def test_a_users_own_system_is_formed_and_fails_over(cluster):
    assert cluster.leader() is cluster["a"]
    assert cluster.fail_over() is cluster["b"]
    assert cluster.url == f"http://{cluster['b'].address}/"


@pytest.mark.cluster(program=REPORTS_ITS_ROLE)
def test_a_plain_program_with_a_leader_can_fail_over_but_has_no_url(cluster):
    old = cluster.wait_leader(within_s=120)
    assert cluster.fail_over(within_s=300) is not old
    assert old.condition == "killed"
    with pytest.raises(Unsupported, match="url"):
        cluster.url  # noqa: B018 - the property raises


@pytest.mark.parametrize(
    ("system", "arguments"),
    [
        (Etcd, {"nodes": 2}),
        (Etcd, {"nodes": 0}),
        (Etcd, {"nodes": "3"}),
        (RedisCluster, {"nodes": 3}),
        (Etcd, {"settings": ["--debug"]}),
        (RedisSentinel, {"settings": {"Port": 7000}}),
        (Nats, {"settings": {"jetstream": {"store_dir": "/tmp"}}}),
        (Etcd, {"bin_dir": 3}),
    ],
)
def test_an_invalid_argument_is_named(system, arguments):
    with pytest.raises(ProgramError, match=f"^{system.__name__}: {next(iter(arguments))}.*$"):
        system(**arguments)


@pytest.mark.parametrize(
    ("keywords", "error", "named"),
    [
        ({"program": Etcd(), "nodes": 5}, BadSpec, r"Etcd\(nodes=5\)"),
        ({"program": Etcd}, BadSpec, r"Etcd\(\)"),
        ({"program": Etcd(), "config": {"a": 1}}, BadSpec, "settings"),
        ({"nodes": {"db": Etcd(), "db-etcd1": APP}}, ProgramError, "db-etcd1"),
        ({"nodes": {"db": Etcd(), "app": ExternalProgram(Command(["true"]))}}, ProgramError, "netns"),
        ({"nodes": {"db": Etcd(nodes=1), "app": APP}}, ProgramError, r"\{url\[db\]\}"),
    ],
)
def test_an_invalid_cluster_gets_one_line(cluster_factory, keywords, error, named):
    with pytest.raises(error, match=named) as caught:
        cluster_factory(**keywords)
    assert "\n" not in str(caught.value)


def test_a_report_does_not_show_the_forming_of_a_system_as_requests_of_the_test(cluster_factory):
    [node] = cluster_factory(program=require(Etcd(nodes=1))).nodes
    assert node.state.client.own_requests.since(0) == []
    node.api.read_key("color")
    assert {request.file for request in node.state.client.own_requests.since(0)} == {__file__}


def test_a_server_that_is_too_old_is_refused(tmp_path):
    (tmp_path / "etcd").write_text("#!/bin/sh\necho 'etcd Version: 3.2.26'\n")
    (tmp_path / "etcd").chmod(0o755)
    with pytest.raises(ProgramError, match=r"3\.2\.26.*3\.4") as caught:
        Etcd(bin_dir=tmp_path).programs("")
    assert not isinstance(caught.value, NotInstalled)


@pytest.mark.parametrize(("option", "outcome"), [((), "errors"), (("--cutheal-skip-missing",), "skipped")])
def test_a_missing_server_fails_its_test_unless_the_user_asks_to_skip(inner, option, outcome):
    source = """
import os, pytest
from cutheal.systems import Etcd

os.environ["PATH"] = "/nowhere"

@pytest.mark.cluster(program=Etcd())
def test_it(cluster): ...
"""
    result = inner("-ra", *option, test=source)
    result.assert_outcomes(**{outcome: 1})
    assert "apt install etcd-server" in result.stdout.str()


def test_a_port_on_which_this_machine_listens_is_avoided():
    with socket.create_server(("127.255.255.254", 0)) as server:
        taken = server.getsockname()[1]
        assert ready_made.free_port(taken) != taken


def test_up_starts_a_system_by_its_name_and_prints_its_url():
    require(Etcd())
    argv = [Path(sys.executable).with_name("cutheal"), "up", "etcd", "--nodes", "1", "--json", "--until-eof"]
    started = json.loads(subprocess.run(argv, input="", capture_output=True, text=True, check=True).stdout)
    ((system,), (node,)) = started["systems"], started["nodes"]
    assert system["url"] == node["client_url"]
    assert system["primary_url"] == f"http://{system['primary_address']}"


def test_up_lists_the_systems_for_an_unknown_name(capsys):
    assert cli.main(["up", "sentinel"]) != 0
    assert "redis-sentinel" in capsys.readouterr().err


def test_the_reference_has_every_system():
    reference = page("reference/systems.md")
    assert [
        name
        for name, system in BY_NAME.items()
        if f"`{system.__name__}`" not in reference or name not in reference
    ] == []
