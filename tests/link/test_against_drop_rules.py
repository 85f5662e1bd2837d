"""A link that is cut with `drop` cannot be distinguished from `iptables -j DROP` by either end."""

import json
import os
import subprocess
import sys

import pytest

from tests.pages import ROOT

pytestmark = [pytest.mark.takes_long, pytest.mark.usefixtures("needs_packet_drop")]

IN_NAMESPACE = ["unshare", "--map-root-user", "--net"]
ENVIRONMENT = {**os.environ, "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}


@pytest.fixture(scope="module", autouse=True)
def _needs_drop_rules():
    script = "ip link set lo up && iptables --append INPUT -p tcp --dport 1 -j DROP"
    try:
        probe = subprocess.run(
            [*IN_NAMESPACE, "sh", "-c", script], env=ENVIRONMENT, capture_output=True, text=True, check=False
        )
    except FileNotFoundError as error:
        pytest.skip(f"no drop rules in a network namespace: {error}")
    if probe.returncode:
        pytest.skip(f"no drop rules in a network namespace: {probe.stderr.strip()}")


def play(*arguments):
    command = [*IN_NAMESPACE, sys.executable, "-m", "tests.link.drop_rules", *arguments]
    done = subprocess.run(command, cwd=ROOT, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


@pytest.mark.slow
def test_both_ends_see_the_same_as_behind_drop_rules():
    results = play("--seeds", "8")
    for result in results:
        assert result["link"] == result["iptables"], f"seed {result['seed']}"
    seen = "".join(line for result in results for line in result["iptables"])
    assert [event for event in ("connecting", "EOF", "ECONNRESET", "EPIPE") if event not in seen] == []


def test_the_comparison_notices_a_proxy_that_only_holds_data():
    assert any(result["link"] != result["iptables"] for result in play("--seeds", "3", "--cut", "hold"))
