"""Containers as nodes: their network, clocks and signals, and the errors when they or the engine fail."""

import json
import re
import shutil
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import pytest
import redis
from msgspec.structs import replace

from cutheal import Command, Container, ExternalProgram, NoContainers, NodeDied, ProgramError, Unsupported
from cutheal.harness.cli.commands.doctor import tools
from cutheal.harness.cli.commands.doctor.finding import FindingState
from cutheal.harness.machine.containers.engine import Engine, EngineRefused, find_engine
from cutheal.harness.machine.disks.mount import can_attach_for
from cutheal.harness.network.namespaces.hosts.holder_launch import container_sysctls
from cutheal.harness.programs import compose
from tests.pages import ROOT

QUERY_STORE = ("redis-cli", "-h", "store", "get", "order")
PING_PAY = ("redis-cli", "-h", "pay.example", "-p", "443", "ping")


@pytest.fixture(scope="module")
def pay():
    """Provide a server outside the cluster, on which the test itself responds."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


@pytest.fixture(scope="module")
def cluster(cluster_factory_module, redis_image, pay):
    """Start Redis in a container and an HTTP server as a command, once for all tests."""
    store = ExternalProgram(
        Container(
            redis_image, ["--save", ""], outside={"pay.example:443": f"localhost:{pay.getsockname()[1]}"}
        ),
        connect=lambda node: redis.Redis(node.host, node.port, socket_timeout=5),
    )
    page = ExternalProgram(Command([sys.executable, "-m", "http.server", "{port}"], netns=True))
    return cluster_factory_module(nodes={"store": store, "page": page})


def test_docker_without_a_daemon_raises_no_containers(monkeypatch, tmp_path):
    """`docker info` may succeed nonetheless, and report the error in its output."""
    if shutil.which("docker") is None:
        pytest.skip("there is no docker")
    monkeypatch.setenv("CUTHEAL_CONTAINERS", "docker")
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/nobody.sock")
    with pytest.raises(NoContainers) as refused:
        find_engine.__wrapped__()  # bypasses the cache
    assert refused.value.is_installed


def test_engine_errors_quote_the_output(tmp_path):
    """A build's cause is above its last line, and `exec` reports a missing executable on stdout."""
    fails = tmp_path / "docker"
    fails.write_text("#!/bin/sh\necho no package flask\necho\necho the command returned 1\nexit 1\n")
    fails.chmod(0o755)
    with pytest.raises(NoContainers, match=r"no package flask\n +the command"):
        Engine(str(fails)).fetch_image("build", ".", on_progress=lambda _: None)
    with pytest.raises(EngineRefused, match="no package flask"):
        Engine(str(fails)).output_of("exec", "web", "curl")


def test_a_cluster_can_mix_containers_and_commands(cluster):
    cluster["store"].api.set("order", "17")
    assert cluster.host("page").run(QUERY_STORE).stdout == "17\n"
    with cluster.partition(["page"], ["store"]):
        assert cluster.host("page").run(["timeout", "1", *QUERY_STORE]).returncode == 124
        assert cluster.host("store").run(QUERY_STORE).stdout == "17\n"


def test_an_outside_server_resolves_by_name_and_can_be_cut_off(cluster, pay):
    store = cluster.host("store")
    with ThreadPoolExecutor(1) as pool:
        output = pool.submit(store.run, PING_PAY)
        caller, _ = pay.accept()
        caller.sendall(b"+paid\r\n")
        assert output.result().stdout == "paid\n"
    caller.close()
    with cluster.cut("store", "pay.example"):
        assert store.run(["timeout", "1", *PING_PAY]).returncode == 124


@pytest.mark.usefixtures("can_pause")
def test_clock_skew_applies_to_a_container_until_the_block_ends(cluster):
    def ahead_m():
        return round((cluster["store"].api.time()[0] - datetime.now(UTC).timestamp()) / 60)

    with cluster["store"].clock("+1h"):
        assert ahead_m() == 60
    assert ahead_m() == 0


def test_terminate_stops_a_container_gracefully(cluster):
    assert cluster["store"].terminate().status == 0
    cluster["store"].restart()


def test_power_loss_without_a_disk_suggests_disk_true_if_that_would_work(cluster, engine):
    with pytest.raises(Unsupported) as refused:
        cluster["store"].lose_power()
    assert ("disk=True" in str(refused.value)) is can_attach_for(engine)


def test_speed_accelerates_a_container_unless_seccomp_forbids_ptrace(cluster_factory, redis_image, tmp_path):
    forbidden = [{"names": ["ptrace"], "action": "SCMP_ACT_ERRNO"}]
    profile = tmp_path / "no-ptrace.json"
    profile.write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": forbidden}))
    connect = {"connect": lambda node: redis.Redis(node.host, node.port, socket_timeout=5)}
    store = Container(redis_image, options=["--security-opt", f"seccomp={profile}"])
    with pytest.raises(Unsupported, match="speed=10"):
        cluster_factory(program=ExternalProgram(store, **connect), nodes=1, speed=10)
    cluster = cluster_factory(program=ExternalProgram(Container(redis_image), **connect), nodes=1, speed=10)
    cluster.wait_until(
        lambda: cluster["s1"].api.time()[0] - time.time_ns() / 1e9, lambda s: s > 30, within_s=60
    )


def test_a_crash_reports_the_exit_status_and_the_log(cluster_factory, redis_image):
    with pytest.raises(NodeDied, match=r"status 1(?s:.*)nonsense"):
        cluster_factory(program=ExternalProgram(Container(redis_image, ["--nonsense", "1"])), nodes=1)


def test_a_required_health_check_that_cannot_run_fails_immediately(cluster_factory, redis_image):
    store = ExternalProgram(Container(redis_image, health=["curl", "localhost"]))
    page = ExternalProgram(Container(redis_image, after={"store": "healthy"}))
    with pytest.raises(ProgramError, match=r"page waits for store .*curl"):
        cluster_factory(nodes={"page": page, "store": store})


def test_an_unknown_dependency_condition_is_refused():
    with pytest.raises(ProgramError, match="healthy"):
        Container("redis:7", after={"db": "well"})


# `cutheal doctor` checks the engine, and finds what a crash of the machine has left in it.

LEFTOVER = "cutheal-1-0badcafe-k1-s1"


def test_doctor_warns_if_compose_is_missing(engine, monkeypatch):
    monkeypatch.setattr(compose, "TOOLS", ())
    monkeypatch.setattr(tools, "find_tool", compose.find_tool.__wrapped__)  # bypasses the cache
    monkeypatch.setattr(tools, "leftovers_of_dead_runs", lambda _: {})
    found = tools.check_containers()
    assert (found.state, bool(found.advice)) == (FindingState.WARNING, True)


def test_doctor_warns_about_an_engine_that_cannot_start_containers(engine, monkeypatch, tmp_path):
    """This happens when no OCI runtime is installed."""
    broken = tmp_path / Path(engine.path).name
    broken.write_text(
        f'#!/bin/sh\n[ "$1" != run ] || {{ echo no runtime >&2; exit 125; }}\nexec {engine.path} "$@"\n'
    )
    broken.chmod(0o755)
    monkeypatch.setattr(tools, "find_engine", lambda: replace(engine, path=str(broken)))
    found = tools.check_containers()
    assert found.state is FindingState.WARNING
    assert "no runtime" in found.seen


def test_ipv6_sysctls_are_omitted_on_a_kernel_without_ipv6(tmp_path):
    """Engines refuse to start a container with an unknown sysctl."""
    (tmp_path / "ipv4").mkdir()
    (tmp_path / "ipv4/icmp_ratelimit").touch()
    assert container_sysctls(is_rootless=False, kernel=tmp_path) == {"ipv4/icmp_ratelimit": "0"}


def test_doctor_lists_the_containers_of_a_dead_run(engine, redis_image):
    engine.output_of("create", "--name", LEFTOVER, redis_image)
    try:
        found = tools.check_containers()
        assert found.state is FindingState.PROBLEM
        assert f"rm -f -v {LEFTOVER}" in found.advice
    finally:
        engine.remove_all(LEFTOVER)
    assert LEFTOVER not in tools.leftovers_of_dead_runs(engine)["container"]


# The examples of the compose guide run unchanged, beside a compose file with the services that they name.

PAGE = (ROOT / "docs/guides/compose.md").read_text()
EXAMPLES = re.findall(r"^```py\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)


@pytest.mark.takes_long
@pytest.mark.usefixtures("compose_tool")
def test_the_examples_of_the_compose_guide_pass(tmp_path, redis_image, warm_pytest):
    (tmp_path / "compose.yaml").write_text(
        f"services: {{web: {{image: {redis_image}, command: [--replicaof, db, '6379']}}, "
        f"db: {{image: {redis_image}}}}}"
    )
    for number, example in enumerate(EXAMPLES):
        (tmp_path / f"test_{number}.py").write_text(example.replace('"redis:7"', f'"{redis_image}"'))
    output = tmp_path / "output.txt"
    with warm_pytest.start(["-q", "-n0"], directory=tmp_path, stdout=output, stderr=output) as run:
        run.wait()
    assert f"{len(EXAMPLES)} passed" in output.read_text(), output.read_text()
