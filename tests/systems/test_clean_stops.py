"""A clean stop of a ready-made server is the one that its own service does."""

import re
import signal
import subprocess
import sys
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, LogLine
from cutheal.systems import Nats, Patroni, Postgres, RabbitMQ
from tests.systems.contract import require, within_s

IDLE = "import signal; print('idle', flush=True); signal.pause()"


@dataclass(frozen=True)
class WithOwnNode(Postgres):
    def programs(self, prefix):
        own = ExternalProgram(Command([sys.executable, "-c", IDLE], netns=True), ready=LogLine("idle"))
        return {**super().programs(prefix), f"{prefix}own": own}

    def serves_clients(self, node):
        return node != "own"

    def form(self, nodes):
        return super().form(nodes[:-1])


def control_data(node, tools):
    argv = [tools / "pg_controldata", node.data_dir / "data"]
    output = subprocess.run(argv, env={"LC_ALL": "C"}, capture_output=True, text=True, check=True).stdout
    return dict(re.findall(r"(.*?): +(.*)", output))


def assert_standby_gets_the_shutdown_checkpoint(cluster):
    primary = cluster.leader()
    standby = cluster["pg2" if primary.name == "pg1" else "pg1"]
    tools = Path(primary.api.value("SELECT setting FROM pg_config WHERE name = 'BINDIR'"))
    assert primary.terminate().status == 0
    control = control_data(primary, tools)
    assert control["Database cluster state"] == "shut down"
    checkpoint = control["Latest checkpoint location"]
    assert standby.api.value(f"SELECT pg_last_wal_receive_lsn() > '{checkpoint}'") == "t"
    assert not primary.has_logged("smart shutdown")
    return standby


def test_postgres_sends_its_whole_log_and_the_users_own_node_still_gets_sigterm(cluster_factory):
    cluster = cluster_factory(program=require(WithOwnNode(netns=True)))
    assert cluster["own"].terminate().signal == signal.SIGTERM
    assert_standby_gets_the_shutdown_checkpoint(cluster)


class StoppedImmediatelyInDrills(Postgres):
    stop_signal = signal.SIGQUIT


def test_the_stop_signal_of_a_subclass_applies_only_to_maintenance(cluster_factory):
    (node,) = cluster_factory(program=require(StoppedImmediatelyInDrills(1))).nodes
    node.terminate()
    assert node.has_logged("fast shutdown")
    node.restart()
    node.injector.terminate(StoppedImmediatelyInDrills.stop_signal)
    assert node.has_logged("immediate shutdown")


class BehindAShell(Nats):
    def programs(self, prefix):
        return {
            name: replace(own, runs=replace(own.runs, argv=["sh", "-c", '"$@"; :', "sh", *own.runs.argv]))
            for name, own in super().programs(prefix).items()
        }


def test_all_processes_get_sigterm_if_a_subclass_wraps_the_server(cluster_factory, monkeypatch):
    monkeypatch.setattr("cutheal.harness.cluster.nodes.lifecycle.SERVICE_STOP_REAL_S", 3600)
    (node,) = cluster_factory(program=require(BehindAShell(1))).nodes
    assert node.terminate().signal == signal.SIGTERM


def test_postgres_starts_after_a_crash_that_has_left_its_lock_file_empty(cluster_factory):
    (node,) = cluster_factory(program=require(Postgres(1))).nodes
    node.kill()
    (node.data_dir / "data" / "postmaster.pid").write_bytes(b"")
    assert require(Patroni()).clients().replicated.crash_problem([node])
    node.restart()
    assert node.api.value("SELECT 1") == "1"
    assert not Patroni().clients().replicated.crash_problem([node])


@pytest.mark.slow
def test_a_standby_that_still_waits_for_its_copy_stops_at_once(cluster_factory, monkeypatch):
    monkeypatch.setattr("cutheal.harness.cluster.nodes.lifecycle.SERVICE_STOP_REAL_S", 3600)
    cluster = cluster_factory(program=require(Postgres()))
    standby = cluster["pg2"]
    cluster.isolate(standby)
    standby.restart(wipe=True)
    cluster.wait_until(lambda: standby.has_logged("pg_basebackup: error"), bool, within_s=within_s(cluster))
    assert standby.terminate().status == 128 + signal.SIGINT


@pytest.mark.slow
def test_patroni_stops_postgres_itself_and_so_does_the_node_in_maintenance_mode(cluster_factory):
    cluster = cluster_factory(program=require(Patroni()))
    successor = assert_standby_gets_the_shutdown_checkpoint(cluster)
    assert cluster.wait_leader(within_s=within_s(cluster)) is successor
    tools = Path(successor.api.value("SELECT setting FROM pg_config WHERE name = 'BINDIR'"))
    successor.api.rest.ask("PATCH", "/config", {}, body='{"pause": true}')
    cluster.wait_until(lambda: successor.has_logged("PAUSE: "), bool, within_s=within_s(cluster))
    successor.terminate()
    assert control_data(successor, tools)["Database cluster state"] == "shut down"


@pytest.mark.slow
@pytest.mark.parametrize("system", [Nats, RabbitMQ])
def test_a_server_exits_with_status_0(cluster_factory, system):
    assert cluster_factory(program=require(system(1))).nodes[0].terminate().status == 0
