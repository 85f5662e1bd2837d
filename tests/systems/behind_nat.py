"""Puts the usual clients through each event twice at once: behind the primary address, and behind real NAT.

It changes the firewall, so `test_against_nat.py` runs it in a network namespace of its own.
"""

import logging
import os
import subprocess
import threading
from pathlib import Path

import django
import pytest
from django.conf import settings

from cutheal import DRILLS, systems
from cutheal.harness.cluster.drills.application import Application
from cutheal.harness.cluster.drills.calling.caller import Caller
from cutheal.harness.cluster.drills.staging.system_events import Stage
from cutheal.harness.cluster.drills.verdict import recovery
from tests.pages import page
from tests.systems.usual_clients import ROWS

NAT_IPS = (f"127.0.0.{number}" for number in range(99, 255))
"""Each event gets a new one, or a connection could inherit what the kernel remembers of an earlier one."""
WITHIN_S = 120
STAYS_BROKEN_S = 6


class Nat:
    """An address as kube-proxy makes it, which moves and falls silent together with cutheal's."""

    def __init__(self, cluster, monkeypatch):
        assert os.environ["OUTER_NETNS"] != str(Path("/proc/self/ns/net").readlink())
        self.cluster, self.ip = cluster, next(NAT_IPS)
        self.forwarder = cluster.links.forwarder_of(cluster.nodes[0].name, "NAT")
        self.url = cluster.primary_url.replace(cluster.primary_address.host, self.ip)
        # With one source for all events, a repeated port would be rewritten, and its client refused.
        subprocess.run(["ip", "route", "add", "local", self.ip, "dev", "lo", "src", self.ip], check=True)
        self.run("add table service")
        self.run("add chain service translate { type nat hook output priority -100; }")
        self.run("add chain service dead { type filter hook input priority 0; }")
        self.point_at(cluster.leader().name)
        self.precede(monkeypatch, "move_primary", lambda _ip, _port, primary: self.point_at(primary.target))
        self.precede(monkeypatch, "silence", self.drop)
        revive = "power_on" if cluster.links.uses_namespaces else "end_silence"
        self.precede(monkeypatch, revive, lambda _node: self.run("flush chain service dead"))

    def precede(self, monkeypatch, name, step):
        method = getattr(self.forwarder, name)
        monkeypatch.setattr(self.forwarder, name, lambda *arguments: (step(*arguments), method(*arguments)))

    def address_of(self, node):
        """In proxy mode, this is the server itself, with no process of cutheal in between."""
        return self.cluster[node].state.local_plan.host

    def point_at(self, node):
        rule = f"ip daddr {self.ip} dnat to {self.address_of(node)}"
        self.run(f"flush chain service translate; add rule service translate {rule}")

    def drop(self, node):
        self.run(f"add rule service dead ct reply ip saddr {self.address_of(node)} drop")

    def run(self, commands):
        subprocess.run(["nft", "--", commands], check=True)


def breaks(row, event):
    """Return whether the guide says that an event breaks a client's defaults."""
    (line,) = [line for line in page("guides/failover.md").splitlines() if line.startswith(f"| {row}")]
    return f"`{event}`" in line.split("|")[2]


def last_seen(caller):
    return {"calls": len(caller.calls), "last": caller.calls[-1:], "busy_since": caller.busy_since}


@pytest.fixture(scope="module", params=ROWS)
def system(request):
    logging.disable()  # A broken pool that logs from its thread while Python exits would abort the process.
    if not settings.configured:
        settings.configure()
        django.setup()
    return request.param


@pytest.fixture(scope="module", params=["in_namespaces", "with_proxies"])
def cluster(request, system, cluster_factory_module):
    is_sql, netns = system != "Redis", request.param == "in_namespaces"
    program = getattr(systems, system)(settings={"max_connections": 400} if is_sql else {}, netns=netns)
    cluster = cluster_factory_module(program=program)
    if is_sql:
        cluster.leader().api.query("CREATE TABLE visits (n int)")
    yield cluster
    cluster.close()


@pytest.mark.parametrize("event", DRILLS)
def test_both_addresses_give_the_verdicts_of_the_guide(cluster, system, event, monkeypatch):
    monkeypatch.setattr(f"{Caller.__module__}.PAUSE_REAL_S", 0.2)  # There are many callers.
    # A pool that backs off has to try the old primary again before the address moves, on any machine.
    cluster.primary_delay_real_s = 15 if (system, event) == ("Postgres", "switchover") else 1.5
    urls = {"primary address": cluster.primary_url, "NAT": Nat(cluster, monkeypatch).url}
    callers, expected, stopping = {}, set(), threading.Event()

    def steady(since):
        return {
            name
            for name, caller in callers.items()
            if recovery.is_steady(recovery.streak(caller.calls, since))
        }

    def wait_until_steady(names, since):
        def unsteady():
            return {name: last_seen(callers[name]) for name in names - steady(since)}

        cluster.wait_until(unsteady, {}, within_s=WITHIN_S)

    with cluster.record() as recording:
        for address, url in urls.items():
            for row, (usual, careful) in ROWS[system].items():
                for number, setup in enumerate([careful, *usual]):
                    callers[address, row, number] = Caller(len(callers), setup(url), recording.writer)
                    if setup is careful or not breaks(row, event):
                        expected.add((address, row, number))
        try:
            for caller in callers.values():
                threading.Thread(target=caller.run, args=[stopping], daemon=True).start()
            wait_until_steady(callers.keys(), since=0)
            application = Application(cluster.parts, list(callers.values()))
            stage = Stage(cluster.parts, cluster.parts.deployment.systems[""], application)
            ended = stage.run(event, stage.target()).ended
            wait_until_steady(expected, since=ended)
            cluster.run_for(STAYS_BROKEN_S if callers.keys() - expected else 0)
            assert steady(ended) <= expected
        finally:
            stopping.set()
            cluster.restore()
