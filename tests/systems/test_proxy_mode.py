"""What is special about systems that run without namespaces. The contract covers the rest."""

import select
import shlex
import socket
import sys
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

import psutil
import psycopg2
import pytest
import redis

from cutheal import (
    Command,
    ExternalProgram,
    Inconclusive,
    LogLine,
    NamespacesUnavailable,
    NotRecovered,
    ProgramError,
    Unsupported,
    Wsgi,
)
from cutheal.harness.network.namespaces.hosts import unavailable
from cutheal.systems import Etcd, MySQL, Postgres, Redis
from cutheal.systems.ready_made import free_port
from tests.systems.test_in_a_cluster import Files

pytestmark = pytest.mark.takes_long

PROBLEM = "unshare: forbidden by this test"


def make_counter(node):
    client = redis.from_url(node.primary_urls["db"], socket_timeout=1, retry_on_error=[redis.ReadOnlyError])
    careless = redis.from_url(node.primary_urls["db"])

    def count(environ, start_response):
        visits = (careless if environ["PATH_INFO"] == "/careless" else client).incr("visits")
        start_response("200 OK", [])
        return [b"%d" % visits]

    return count


APP = ExternalProgram(Wsgi(make_counter), boot_real_s=60)
WORKER = ExternalProgram(
    Command([sys.executable, "-c", "import signal; print('ready'); signal.pause()", "{primary_url[db]}"]),
    ready=LogLine("ready"),
)


@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    cluster = cluster_factory_module(nodes={"db": Redis(), "app": APP, "worker": WORKER})
    cluster.primary_delay_real_s = 0.3
    return cluster


@pytest.fixture
def without_namespaces(monkeypatch):
    monkeypatch.setattr(unavailable, "namespace_problem", lambda: PROBLEM)


def test_a_system_takes_the_mode_of_the_application_beside_it(cluster):
    assert not cluster.links.uses_namespaces
    with pytest.raises(Unsupported, match="netns=True"):
        cluster.host("client")


@pytest.mark.slow
def test_a_drill_judges_an_application_that_runs_as_a_node(cluster):
    cluster.drill("silence", lambda: cluster["app"].api.post("/careful"))
    old = cluster.leader()
    with pytest.raises(NotRecovered, match=f"connections? to {old.name}"):
        cluster.drill("switchover", lambda: cluster["app"].api.post("/careless"), within_real_s=1)


@pytest.mark.slow
def test_replication_and_the_survey_of_the_leader_do_not_count_as_the_application(cluster):
    with pytest.raises(Inconclusive, match="primary_url"):
        cluster.drill("kill", lambda: cluster.run_for(0.3))


def test_a_partition_cuts_an_application_off_from_the_primary_address(cluster):
    def visit():
        return cluster["app"].api.post("/careful").text

    cluster.wait_until(visit, bool, within_s=60)
    with cluster.partition(["app"], ["db"]):
        before = cluster.leader().api.call("GET", "visits")
        with pytest.raises(cluster["app"].program.no_answer):
            visit()
        assert cluster.leader().api.call("GET", "visits") == before
    cluster.wait_until(visit, bool, within_s=60)


@pytest.mark.parametrize("kind", ["blackhole", "refuse"])
@pytest.mark.cutheal_accept("idle-fault", reason="the switchover only sets the roles")
def test_a_partition_stops_replication_after_a_switchover_but_not_the_tests_own_requests(cluster, kind):
    replica = cluster.leader()
    primary = cluster.fail_over(by="switchover")
    with cluster.isolate(replica, kind), redis.Redis(primary.host, primary.port) as client:
        client.set(kind, "written")
        assert client.wait(1, 500) == 0
        assert replica.api.call("GET", kind) == ""
    cluster.wait_until(lambda: replica.api.call("GET", kind), "written", within_s=120)


@pytest.mark.slow
def test_a_silent_server_sends_no_packet_to_any_client_until_it_is_restored(cluster):
    old = cluster.leader()
    cluster.restore()
    cluster.primary_delay_real_s = 3600
    with socket.create_connection((old.host, old.port)) as opened, socket.socket() as early:
        new = cluster.fail_over(by="silence")
        early.setblocking(False)
        early.connect_ex(cluster.primary_address)
        cluster.primary_delay_real_s = 0.3
        with redis.from_url(cluster.primary_url, socket_timeout=1) as client:
            cluster.wait_until(lambda: client.set("color", "red"), True, within_s=60)
        assert new.api.call("GET", "color") == "red"
        assert select.select([opened], [early], [], 2.5) == ([], [], [])  # The SYN is sent again meanwhile.
        cluster.restore()
        assert select.select([], [early], [], 120)[1] == [early]
        assert select.select([opened], [], [], 120)[0] == [opened]


def test_a_dead_server_refuses_connections(cluster):
    leader = cluster.leader()
    address = cluster.primary_address
    cluster.restore()
    leader.kill()
    for refusing in (address, (leader.host, leader.port)):
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(refusing, 10)
    cluster.restore()


def listening_hosts(cluster):
    pids = [pid for node in cluster.nodes for pid in node.process.live_pids]
    sockets = [found for found in psutil.net_connections("tcp") if found.pid in pids]
    return {found.laddr.ip for found in sockets if found.status == psutil.CONN_LISTEN}


@pytest.mark.slow
@pytest.mark.parametrize("system", [Redis, Postgres, MySQL])
def test_a_server_has_no_tcp_port_of_its_own(cluster_factory, system):
    cluster = cluster_factory(program=system(1, netns=False))
    assert listening_hosts(cluster) == set()


def test_postgres_with_tls_keeps_its_port_on_loopback_and_needs_a_password(cluster_factory):
    certificate = shlex.split("openssl req -x509 -newkey rsa -nodes -subj /CN=db -keyout key -out crt")

    class WithCertificate(Postgres):
        def programs(self, prefix):
            return {name: replace(one, before=certificate) for name, one in super().programs(prefix).items()}

    settings = {"ssl": True, "ssl_cert_file": "../crt", "ssl_key_file": "../key"}
    with pytest.raises(ProgramError, match="password="):
        Postgres(1, settings=settings, netns=False)
    cluster = cluster_factory(
        program=WithCertificate(1, settings=settings, netns=False, password="a-Secret-1")
    )
    assert listening_hosts(cluster) == {cluster.nodes[0].state.local_plan.host}
    with closing(psycopg2.connect(cluster.primary_url, sslmode="require")) as connection:
        assert connection.info.ssl_in_use


def test_an_included_file_does_not_open_the_port_of_redis(cluster_factory, tmp_path_factory):
    included = tmp_path_factory.mktemp("redis") / "redis.conf"
    included.write_text(f"port {free_port(6379)}\nunixsocket elsewhere\n")
    cluster = cluster_factory(program=Redis(1, settings={"include": str(included)}, netns=False))
    assert listening_hosts(cluster) == set()
    with pytest.raises(ProgramError, match="unixsocket"):
        Redis(settings={"unixsocket": "elsewhere"}, netns=False)


def segments_of(pid):
    header, *rows = (line.split() for line in Path("/proc/sysvipc/shm").read_text().splitlines())
    return [row for row in rows if row[header.index("cpid")] == str(pid)]


@pytest.mark.slow
@pytest.mark.usefixtures("without_namespaces")
def test_postgres_falls_back_to_proxies_and_leaves_no_shared_memory_when_it_falls_silent(cluster_factory):
    cluster = cluster_factory(program=Postgres())
    old = cluster.leader()
    pid = old.pid
    assert segments_of(pid)
    assert "/dev/shm" not in Path(f"/proc/{pid}/maps").read_text()
    with closing(psycopg2.connect(cluster.url)) as connection, pytest.raises(NotRecovered, match="hangs"):
        cluster.drill("silence", lambda: connection.cursor().execute("SELECT 1"), within_real_s=1)
    assert not segments_of(pid)
    with pytest.raises(Unsupported, match=PROBLEM):
        cluster.host("client")


@pytest.mark.usefixtures("without_namespaces")
@pytest.mark.parametrize(
    ("keywords", "named"),
    [
        ({"program": Redis(), "speed": 5}, "speed="),
        ({"nodes": {"db": Redis(), "shop": ExternalProgram(Wsgi(make_counter, netns=True))}}, "shop"),
        ({"nodes": {"db": Redis(), "config": Etcd()}}, "config"),
    ],
    ids=["a speed", "an application", "another system"],
)
def test_what_needs_namespaces_is_named_in_one_line_with_the_remedy(cluster_factory, keywords, named):
    with pytest.raises(NamespacesUnavailable, match=f"^{named}.*{PROBLEM}$"):
        cluster_factory(**keywords)


@pytest.mark.parametrize(
    "describe",
    [
        lambda: Etcd(netns=False),
        lambda: Redis(netns="no"),
        lambda: {"db": Redis(netns=True), "app": APP},
        lambda: {"db": ExternalProgram(Command(["true"], netns=True, unix_socket="db"))},
    ],
    ids=["a system that needs namespaces", "a string", "two modes", "a Unix socket in a namespace"],
)
def test_a_mode_that_cannot_work_is_refused(cluster_factory, describe):
    with pytest.raises(ProgramError, match="netns"):
        cluster_factory(nodes=describe())


@dataclass(frozen=True)
class FilesInEitherMode(Files):
    netns: bool | None = None
    port: int = 0

    def programs(self, prefix):
        argv = [sys.executable, "-m", "http.server", "--bind={host}", "{port}"]
        command = Command(argv, netns=self.netns, port=self.port)
        servers = super().programs(prefix)
        return dict.fromkeys(servers, replace(servers[f"{prefix}a"], runs=command))


@pytest.mark.usefixtures("without_namespaces")
@pytest.mark.cutheal_accept("idle-fault", reason="it examines the servers, and needs no client")
def test_a_users_own_system_falls_back_too_if_it_has_a_fixed_port(cluster_factory):
    with pytest.raises(ProgramError, match="port="):
        cluster_factory(program=FilesInEitherMode())
    cluster = cluster_factory(program=FilesInEitherMode(port=free_port(8765)))
    assert cluster.fail_over(by="silence") is cluster["b"]
    with pytest.raises(TimeoutError):
        socket.create_connection(cluster.addresses[-1], 0.5)
