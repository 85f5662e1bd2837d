"""Each connection and datagram around a cut is noticed, in any language and however short it is."""

import shutil
import sys
from dataclasses import replace

import pytest

from cutheal import Command, ExternalProgram, FaultNotApplied
from cutheal.harness.machine.kernel.linux import LINUX
from cutheal.harness.machine.sockets.destination_watch import _may_gain_privileges
from cutheal.outcomes.verdicts import Case
from tests.observations import take_observed
from tests.programs import careless_node

ARGUMENTS = [careless_node.__file__, "{host}", "{port}"]
INSIDE = ExternalProgram(Command([sys.executable, *ARGUMENTS], env={"ALL": "{peers}"}))
OUTSIDE = ExternalProgram(Command([sys.executable, "-I", *ARGUMENTS], env={"ALL": "{peers}"}))
"""With -I, Python loads no hooks, and so stands for any other language."""

PROGRAMS = [
    pytest.param(INSIDE, id="inside"),
    pytest.param(OUTSIDE, id="outside", marks=pytest.mark.needs_linux),
]
UDP = "socket.socket(type=socket.SOCK_DGRAM)"
SENDERS = {
    "connect": "with socket.socket() as sock: sock.connect_ex(peer)",
    "mapped": "with socket.socket(socket.AF_INET6) as sock: sock.connect_ex(('::ffff:' + peer[0], peer[1]))",
    "sendto": f"with {UDP} as sock: sock.sendto(b'?', peer)",
    "sendmsg": f"with {UDP} as sock: sock.sendmsg([b'?'], [], 0, peer)",
    "send": f"with {UDP} as sock: sock.connect(peer); sock.send(b'?')",
}


def run(node, code, peer=None):
    response = node.api.post("/", f"import socket\npeer = {peer!r}\n{code}")
    assert response.ok
    return response.text


def real_address(node):
    return node.plan.host, node.plan.port


def take_blind_spots(cluster, *cases):
    cluster.parts.review(0.0, has_passed=True)
    return take_observed(cluster, *cases or [Case.UNWATCHED_BYPASS])


@pytest.mark.parametrize("program", PROGRAMS)
def test_each_way_to_a_real_address_is_a_bypass_only_across_a_cut(cluster_factory, program):
    cluster = cluster_factory(program=program, nodes=3)
    s1, s2, s3 = cluster.nodes
    for code in SENDERS.values():
        run(s3, code, real_address(s2))
        with cluster.isolate(s3):
            run(s1, code, real_address(s2))
            run(s3, code, real_address(s3))
        with pytest.raises(FaultNotApplied, match=r"s3 .* s2"), cluster.isolate(s3):
            run(s3, code, real_address(s2))
    assert take_blind_spots(cluster) == []


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_port_that_a_node_has_opened_by_itself_is_watched(cluster_factory, program):
    cluster = cluster_factory(program=program, nodes=2)
    s1, s2 = cluster.nodes
    port = int(run(s2, f"own = {UDP}; own.bind(('', 0)); result = own.getsockname()[1]"))
    with cluster.cut(s2, s1), cluster.cut(s1, s2, "slow(1)"):
        run(s1, SENDERS["sendto"], ("127.0.0.1", port))
    with pytest.raises(FaultNotApplied, match=str(port)), cluster.cut(s1, s2):
        run(s1, SENDERS["sendto"], ("127.0.0.1", port))


def test_a_datagram_socket_that_is_already_connected_fails_the_cut(cluster_factory):
    cluster = cluster_factory(program=INSIDE, nodes=2)
    run(cluster["s1"], f"kept = {UDP}; kept.connect(peer)", real_address(cluster["s2"]))
    with pytest.raises(FaultNotApplied):
        cluster.isolate("s1")


@pytest.mark.needs_linux
def test_a_short_connection_of_a_child_through_a_borrowed_link_is_noticed(cluster_factory):
    cluster = cluster_factory(program=OUTSIDE, nodes=3)
    link = cluster["s1"].plan.links["s2"]
    with pytest.raises(FaultNotApplied, match=r"s3 .* s2 .* s1"), cluster.isolate("s3"):
        run(cluster["s3"], f"os.system('bash -c \": </dev/tcp/{link.host}/{link.port}\"')")


@pytest.mark.needs_linux
@pytest.mark.skipif(not shutil.which("node"), reason="Node.js is not installed")
def test_a_datagram_of_nodejs_is_noticed(cluster_factory):
    cluster = cluster_factory(program=OUTSIDE, nodes=2)
    host, port = real_address(cluster["s2"])
    script = f"s = require('dgram').createSocket('udp4'); s.send('?', {port}, '{host}', () => s.close())"
    with pytest.raises(FaultNotApplied), cluster.isolate("s1"):
        run(cluster["s1"], f"import subprocess; subprocess.run(['node', '-e', {script!r}], check=True)")


def test_a_cut_that_is_left_active_is_checked_at_the_end(cluster_factory):
    cluster = cluster_factory(program=INSIDE, nodes=2)
    cluster.isolate("s1")
    run(cluster["s1"], SENDERS["sendto"], real_address(cluster["s2"]))
    with pytest.raises(FaultNotApplied):
        cluster.parts.review(0.0, has_passed=True)


def test_a_program_that_a_python_node_starts_in_a_cut_is_a_gap_unless_it_is_declared(cluster_factory):
    for is_declared in (False, True):
        cluster = cluster_factory(program=replace(INSIDE, uses_only_links=is_declared), nodes=2)
        run(cluster["s1"], "os.system('true')")
        cluster.isolate("s1").heal()
        assert take_blind_spots(cluster) == []
        with cluster.isolate("s1"):
            run(cluster["s1"], "os.system('true')")
        assert len(take_blind_spots(cluster)) == (not is_declared)


def test_only_a_machine_without_the_filter_has_a_limit(cluster_factory):
    cluster = cluster_factory(program=OUTSIDE, nodes=2)
    cluster.isolate("s1").heal()
    limits = take_blind_spots(cluster, Case.UNWATCHED_BYPASS, Case.PLATFORM_LIMIT)
    assert any("system calls" in text for text in limits) == (not LINUX)


def test_a_program_that_uses_only_links_keeps_its_advertised_addresses(cluster_factory):
    command = Command([sys.executable, *ARGUMENTS], env={"ALL": "{peers}", "OWN": "{advertise}"})
    cluster = cluster_factory(program=ExternalProgram(command, uses_only_links=True), nodes=2)
    assert run(cluster["s1"], "result = os.environ['OWN']") != cluster["s1"].plan.address


@pytest.mark.needs_linux
def test_a_command_that_gains_privileges_is_recognized(tmp_path):
    script = tmp_path / "start"
    script.write_text("#!/bin/sh\nexec server\n")
    script.chmod(0o755)
    assert not _may_gain_privileges([str(script), "--sum"])
    assert _may_gain_privileges(["sh", "-c", "sudo server"])
    script.chmod(0o4755)
    assert _may_gain_privileges([str(script)])
    script.write_text("#!/bin/sh\nexec podman run server\n")
    script.chmod(0o755)
    assert _may_gain_privileges([str(script)])
