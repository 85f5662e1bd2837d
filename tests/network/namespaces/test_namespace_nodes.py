"""Nodes with `netns=True`: each has the same port and a name that resolves, and every cut applies."""

import os
import socket
import subprocess
import sys
from http.server import ThreadingHTTPServer
from pathlib import Path

import pytest
import requests

from cutheal import Command, Cut, ExternalProgram, Function, ProgramError, Unsupported, Wsgi
from tests.doubles.peer import serving
from tests.network.namespaces import neighbor_server
from tests.network.namespaces.neighbor_server import NeighborHandler, get_text

SERVER = [sys.executable, neighbor_server.__file__, "{port}"]
NEIGHBOURS = ExternalProgram(Command(SERVER, netns=True))


@pytest.fixture(scope="module")
def shared(cluster_factory_module):
    """A cluster of three nodes, for the tests that leave it as they found it."""
    return cluster_factory_module(program=NEIGHBOURS, time_scale=1)


def fetch(source, target):
    """Make one node request another by its name, and return the response."""
    return source.api.get(f"/{target}:8000").text


@pytest.mark.takes_long
def test_a_partition_applies_between_nodes_but_not_to_the_test(shared, tmp_path):
    s1, s2, s3 = shared.nodes
    assert {node.port_of(8000) for node in shared.nodes}.isdisjoint({8000})
    assert [node.plan.port for node in shared.nodes] == [8000, 8000, 8000]
    assert [fetch(s1, name) for name in ("s1", "s2", "s3")] == ["s1", "s2", "s3"]
    with shared.partition([s1], [s2, s3]) as cut:
        assert [fetch(s1, "s2"), fetch(s2, "s3")] == ["no answer", "s3"]
        assert requests.get(f"http://localhost:{s1.port_of(8000)}/", timeout=5).text == "s1"
        assert shared.links.matrix().pair("s1", "s2").cuts["blackhole"] > 0
        assert shared.links.matrix().pair("s3", "s1").cuts == {"blackhole": 0}
    assert "no traffic" in cut.impact
    assert fetch(s1, "s2") == "s2"
    assert shared.capture(tmp_path / "packets.pcapng") > 0
    assert any(message.text.startswith("GET /") for message in shared.describe().messages)


def test_each_kind_of_cut_blocks_the_response_until_it_is_healed(shared):
    with shared.record() as recording:
        for kind in ("refuse", "reset", "lose_requests", "lose_replies", "loss(100)"):
            with shared.cut("s1", "s2", kind):
                assert fetch(shared["s1"], "s2") == "no answer"
            assert fetch(shared["s1"], "s2") == "s2"
    assert all(": affected " in cut.description for cut in recording.history().faults)
    with pytest.raises(Unsupported, match="rate"):
        shared.cut("s1", "s2", Cut.slice(10))
    with pytest.raises(Unsupported):
        shared.toxiproxy.proxies()


def test_a_node_can_be_killed_paused_and_terminated(shared):
    s1, s2, _ = shared.nodes
    s2.kill()
    assert fetch(s1, "s2") == "no answer"
    s2.restart()
    assert fetch(s1, "s2") == "s2"
    s2.pause()
    assert fetch(s1, "s2") == "no answer"
    s2.resume()
    assert fetch(s1, "s2") == "s2"
    assert s2.terminate().signal is not None
    s2.restart()


def test_a_mock_server_of_the_test_can_be_cut_off(shared):
    with serving(ThreadingHTTPServer(("127.0.0.1", 0), NeighborHandler)) as mock:
        s1 = shared["s1"]

        def fetch_mock():
            return s1.api.get(f"/test:{mock.server_port}").text

        assert fetch_mock() != "no answer"
        with shared.cut(s1, "test"):
            assert fetch_mock() == "no answer"


def test_a_mock_server_is_reachable_as_soon_as_it_listens(shared):
    """A closed port of the test host still refuses connections."""
    for _ in range(20):
        with socket.create_server(("127.0.0.1", 0)) as mock, shared.host("s1").enter():
            socket.create_connection(("test", mock.getsockname()[1]), timeout=5).close()
    with shared.host("s1").enter(), pytest.raises(ConnectionRefusedError):
        socket.create_connection(("test", 1), timeout=5)


def test_cuts_apply_to_a_client_on_its_own_host(shared):
    with pytest.raises(ProgramError, match="'hostname', '-s'"):
        shared.host("s2").run("hostname -s")
    result = shared.host("s2").run(["sh", "-c", "hostname; exit 3"])
    assert (result.stdout, result.returncode) == ("s2\n", 3)
    shop = shared.host("shop")
    orphan_that_fails_later = "(while kill -0 $$; do :; done; exit 4) & exit 0"
    assert shop.run(["sh", "-c", orphan_that_fails_later]).returncode == 0
    fetch_s1 = [sys.executable, "-c", "from neighbor_server import get_text; print(get_text('s1:8000'))"]
    env = ["env", f"PYTHONPATH={Path(neighbor_server.__file__).parent}"]
    assert shop.run([*env, *fetch_s1]).stdout == "s1\n"
    with shop.enter():
        assert requests.get("http://s1:8000/", timeout=5).text == "s1"
        with shared.partition([shop, "s2"], ["s1", "s3"]):
            assert get_text("s1:8000") == "no answer"
            assert get_text("s2:8000") == "s2"
            assert shop.run([*env, *fetch_s1]).stdout == "no answer\n"
    with shared.isolate("s1"):
        assert requests.get(f"http://{shared['s1'].address}/", timeout=5).text == "s1"  # no cut applies


def test_a_node_has_its_own_files_and_run_directory_and_keeps_the_uid(cluster_factory):
    shell = "id -u; cat port.conf; ls /run/only-here; mkdir /run/only-here; exec " + " ".join(SERVER)
    files = {"port.conf": "{name} serves at {port}\n"}
    command = Command(["sh", "-c", shell], netns=True, port=80, files=files)
    cluster = cluster_factory(program=ExternalProgram(command), nodes=2)
    for node in cluster.nodes:
        assert node.log.path.read_text().startswith(f"{os.getuid()}\n{node.name} serves at 80\n")
        assert cluster.host(node.name).run(["getent", "hosts", node.name]).returncode == 0
    assert "File exists" not in cluster["s2"].log.path.read_text()


def test_pids_differ_between_processes_hosts_and_clusters(shared, cluster_factory):
    """Programs name files in /tmp after their pid, and all hosts share /tmp."""
    other_cluster = cluster_factory(program=NEIGHBOURS, nodes=1)
    hosts = [shared.host(name) for name in ("s1", "s1", "s2")] + [other_cluster.host("s1")]
    pids = [host.run(["sh", "-c", "echo $$"]).stdout for host in hosts]
    assert len({*pids}) == len(pids)


WITH_SYSTEMD_RESOLVED = """
import shutil, sys
from pathlib import Path
from cutheal.harness.network.namespaces.hosts.hosts import Hosts
from cutheal.harness.machine.processes import Launch
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.kernel import namespaces
from cutheal.harness.machine.sockets.ports import Reservations

etc, run, work = (Path(sys.argv[1], name) for name in ("etc", "run", "work"))
for directory in (etc, run, work):
    directory.mkdir()
for name in ("hosts", "ld.so.cache", "passwd"):
    shutil.copy(Path("/etc", name), etc)
(run / "resolv.conf").write_text("nameserver 192.0.2.53")
(etc / "resolv.conf").symlink_to("/run/resolv.conf")
namespaces.gain_capabilities()
namespaces.unshare_mounts()
for directory in (etc, run):
    namespaces.mount(str(directory), f"/{directory.name}", flags=namespaces.MS_BIND)
with Reservations() as ports, Launcher.start(work) as launcher:
    hosts = Hosts(launcher, ports, work, seed=1)
    hosts.add(["s1"])
    argv = ("cat", "/etc/resolv.conf")
    launch = Launch(name="cat", log_path=work / "log", argv=argv, namespaces=hosts.namespaces_of("s1"))
    launcher.spawn(launch).wait(20)
    hosts.close()
print((work / "log").read_text())
"""


def test_resolv_conf_may_be_a_symbolic_link_into_run(tmp_path):
    """This is the case with systemd-resolved. Each host has its own /run, and its own resolv.conf."""
    command = [sys.executable, "-c", WITH_SYSTEMD_RESOLVED, str(tmp_path)]
    assert "127.0.0.1" in subprocess.run(command, capture_output=True, text=True, check=True).stdout


def make_app(_node):
    def app(_environ, start_response):
        start_response("200 OK", [])
        return [socket.gethostname().encode()]

    return app


def serve(node):
    ThreadingHTTPServer((node.host, node.port), NeighborHandler).serve_forever()


def test_wsgi_and_function_nodes_support_netns(cluster_factory):
    forms = {"shop": Wsgi(make_app, netns=True), "stock": Function(serve, netns=True)}
    cluster = cluster_factory(nodes={name: ExternalProgram(form) for name, form in forms.items()})
    for node in cluster.nodes:
        assert node.api.get("/").text == node.name
        assert node.terminate().name == node.name


def test_mixing_nodes_with_and_without_netns_is_an_error(cluster_factory):
    without_netns = ExternalProgram(Command(SERVER))
    with pytest.raises(ProgramError, match="shared"):
        cluster_factory(nodes={"own": NEIGHBOURS, "shared": without_netns})
