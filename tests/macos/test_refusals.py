"""Whatever needs Linux is refused in one line that points to the dev container."""

import json
import subprocess

import pytest

from cutheal import (
    Command,
    Compose,
    Container,
    ExternalProgram,
    NamespacesUnavailable,
    NoContainers,
    Unsupported,
)
from cutheal.systems import BY_NAME, Postgres, Redis

SERVER = ["python", "-m", "http.server", "--bind", "{host}", "{port}"]


def is_refusal(text):
    return "macOS" in text and "dev container" in text and "\n" not in text.strip()


CLUSTERS = {
    "netns": (NamespacesUnavailable, lambda: {"program": ExternalProgram(Command(SERVER, netns=True))}),
    "container": (NamespacesUnavailable, lambda: {"program": ExternalProgram(Container("redis:7"))}),
    "fixed port": (Unsupported, lambda: {"program": ExternalProgram(Command(SERVER, port=7000))}),
    "disk": (Unsupported, lambda: {"disk": True}),
    "a system that would be fetched": (Unsupported, lambda: {"program": Redis(version="7")}),
    "a system with a speed": (Unsupported, lambda: {"program": Postgres(), "speed": 5}),
    "one of several programs": (
        Unsupported,
        lambda: {"nodes": {"a": ExternalProgram(Command(SERVER)), "db": Postgres()}},
    ),
    **{name: (Unsupported, lambda system=system: {"program": system()}) for name, system in BY_NAME.items()},
}


@pytest.mark.parametrize("name", CLUSTERS)
def test_a_cluster_that_needs_linux_is_refused(cluster_factory, name):
    error_type, keywords = CLUSTERS[name]
    with pytest.raises(error_type) as error:
        cluster_factory(**keywords())
    assert is_refusal(str(error.value))


def test_a_mark_that_needs_linux_fails_only_its_own_test(pytester):
    pytester.makepyfile("""
        import pytest
        from cutheal import Command, ExternalProgram

        def test_before(cluster): pass

        @pytest.mark.cluster(disk=True)
        def test_disk(cluster): pass

        @pytest.mark.cluster(program=ExternalProgram(Command(["true"], netns=True)))
        def test_namespaces(cluster): pass

        def test_after(cluster): pass
    """)
    result = pytester.runpytest_subprocess("-q")
    result.assert_outcomes(passed=2, errors=2)
    assert any(map(is_refusal, result.outlines))


def test_a_compose_file_is_refused(cluster_factory, tmp_path):
    (tmp_path / "compose.yaml").write_text("services: {web: {image: nginx}}")
    with pytest.raises(NoContainers) as error:
        cluster_factory(nodes=Compose(tmp_path / "compose.yaml"))
    assert is_refusal(str(error.value))


CALLS = {
    "clock": lambda cluster: cluster["s1"].clock("+1h"),
    "nemesis with clocks": lambda cluster: cluster.nemesis(for_s=1, faults=["clock"]).__enter__(),
    "capture": lambda cluster: cluster.capture("packets.pcapng").__enter__(),
    "port": lambda cluster: cluster["s1"].port_of(80),
    "lost packets": lambda cluster: cluster.isolate("s1", cut="loss(10)"),
}


@pytest.mark.parametrize("name", CALLS)
def test_a_call_that_needs_linux_is_refused(cluster, name):
    with pytest.raises(ValueError if name == "lost packets" else Unsupported) as error:
        CALLS[name](cluster)
    assert is_refusal(str(error.value))
    cluster.wait_converged(within_s=60)


@pytest.mark.parametrize(
    "command",
    [
        "pytest -q --cutheal-sweep",
        "pytest -q --cutheal-deterministic --cutheal-seed 1",
        "cutheal deterministic install",
        "cutheal up redis",
    ],
)
def test_a_command_that_needs_linux_is_refused(tmp_path, monkeypatch, command):
    monkeypatch.setenv("PYTEST_ADDOPTS", "-p no:django")
    (tmp_path / "test_it.py").write_text("def test_it(cluster): pass")
    result = subprocess.run(command.split(), cwd=tmp_path, capture_output=True, text=True, check=False)
    assert result.returncode != 0
    assert is_refusal(result.stdout + result.stderr), result.stdout + result.stderr


def test_doctor_refuses_the_same_features():
    result = subprocess.run(["cutheal", "doctor", "--json"], capture_output=True, text=True, check=False)
    findings = json.loads(result.stdout)["findings"]
    refused = [finding for finding in findings if is_refusal(finding["seen"] + finding["advice"])]
    assert len(refused) == 8
    assert {"containers", "disks", "ready-made systems", "sweeps"} <= {finding["name"] for finding in refused}
    assert [finding for finding in findings if "can start" in finding["seen"]] == []


def test_a_run_says_that_it_has_not_checked_the_traffic_of_its_cuts(pytester):
    pytester.makepyfile("def test_it(cluster): cluster.isolate('s1').heal()")
    result = pytester.runpytest_subprocess("-q")
    result.assert_outcomes(passed=1)
    assert [line for line in result.outlines if is_refusal(line) and "traffic" in line]
