"""A package that is too old is named in one line, and stops only the features that use it."""

import sys

import pytest

from cutheal.dependencies import OLDEST, SWEEP
from tests.fixtures.warm_pytest import DISABLED_PLUGINS
from tests.lowest import lower_bounds

TESTS = """
import socket

def test_plain(): pass

def test_link(link):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = link(listener.getsockname())
        with server.cut("slow(1)"), socket.create_connection((server.host, server.port)) as client:
            client.send(b"x")

def test_cluster(cluster): pass
"""

CLIENT = """
import socket

def notify(address):
    with socket.create_connection(address) as connection:
        connection.sendall(b"x")
"""

CLIENT_TEST = """
import socket, client

def test_notify():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client.notify(listener.getsockname())
        with listener.accept()[0] as connection:
            connection.recv(1)
"""


@pytest.fixture(autouse=True)
def _without_mock_plugins(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTEST_ADDOPTS", DISABLED_PLUGINS)


def break_packages(pytester: pytest.Pytester, *packages: str) -> None:
    """Shadow each package with a version 0.0.1 that cannot be imported."""
    for package in packages:
        module = package.removesuffix("-python").replace("-", "_")
        pytester.makepyfile(**{module: "raise RuntimeError('imported')"})
        metadata = pytester.mkdir(f"{package.replace('-', '_')}-0.0.1.dist-info") / "METADATA"
        metadata.write_text(f"Name: {package}\nVersion: 0.0.1\n")


def test_checked_versions_are_the_declared_bounds() -> None:
    assert lower_bounds() == OLDEST


def test_link_works_while_the_packages_of_clusters_are_broken(pytester: pytest.Pytester) -> None:
    break_packages(pytester, *OLDEST.keys() - {"pytest", "pluggy", "packaging", "pytest-xdist", "msgspec"})
    pytester.makepyfile(TESTS)
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=2, errors=1)
    result.stdout.fnmatch_lines(["cutheal * httptools * 0.0.1 *"])


def test_a_sweep_works_while_the_packages_of_clusters_are_broken(pytester: pytest.Pytester) -> None:
    break_packages(pytester, *OLDEST.keys() - {*SWEEP, "packaging", "pytest-xdist"})
    pytester.makepyfile(client=CLIENT, test_client=CLIENT_TEST)
    # The client waits for no reply, so its write is a gap.
    assert pytester.runpytest_subprocess("--cutheal-sweep-accept").ret == pytest.ExitCode.OK


def test_a_sweep_names_the_package_that_is_too_old(pytester: pytest.Pytester) -> None:
    break_packages(pytester, "msgspec")
    result = pytester.runpytest_subprocess("--cutheal-sweep")
    (line,) = filter(None, result.errlines)
    assert (result.ret, "msgspec" in line) == (pytest.ExitCode.USAGE_ERROR, True)


def test_a_command_names_the_package_that_is_too_old(pytester: pytest.Pytester) -> None:
    break_packages(pytester, "waitress")
    result = pytester.run(sys.executable, "-m", "cutheal.harness.cli", "demo")
    (line,) = result.errlines
    assert (result.ret, "waitress" in line) == (4, True)
