"""The primary address gives the same verdicts as real NAT and drop rules, and those are in the guide."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from cutheal import systems
from tests.pages import ROOT
from tests.systems.contract import require

pytestmark = pytest.mark.slow

IN_NAMESPACE = ["unshare", "--net", *(["--map-current-user", "--keep-caps"] if os.geteuid() else [])]


def run_in_namespace(*argv):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    environment["PATH"] += ":/usr/sbin:/sbin"
    environment["OUTER_NETNS"] = str(Path("/proc/self/ns/net").readlink())
    command = [*IN_NAMESPACE, "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *argv]
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("system", ["Postgres", "MySQL", "Redis"])
@pytest.mark.parametrize("mode", ["in_namespaces", "with_proxies"])
def test_the_usual_clients_fare_as_behind_the_kernel(system, mode):
    require(getattr(systems, system)())
    if (probe := run_in_namespace("nft", "add table probe")).returncode:
        pytest.skip(f"no NAT rules in a network namespace: {probe.stderr.strip()}")
    # The clients that stay broken cannot be closed, so this suite's rules about leaks do not apply.
    options = ["--noconftest", "-Wignore", "--show-capture=no", "--cutheal-links=embedded"]
    options += ["-k", f"{system} and {mode}"]
    ran = run_in_namespace(sys.executable, "-m", "pytest", "tests/systems/behind_nat.py", *options)
    assert (ran.returncode, "5 passed" in ran.stdout) == (0, True), ran.stdout + ran.stderr
