"""The contract that every ready-made system keeps. Each test file subclasses `Contract` for its systems.

The tests of one system share a cluster, and each leaves it formed.
Run them with `tox -e servers,systems`.
"""

import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, closing
from dataclasses import replace
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, ClassVar

import pytest

from cutheal import (
    DRILLS,
    BadSpec,
    Command,
    ExternalProgram,
    LogLine,
    Node,
    NotInstalled,
    NotRecovered,
    ProgramError,
    Unsupported,
)
from cutheal.harness.cluster.checks import check_plan
from cutheal.harness.cluster.drills.verdict.evidence import IN_MID_WRITE
from cutheal.systems import ReadyMade
from tests.fixtures.warm_pytest import DISABLED_PLUGINS
from tests.systems import applications
from tests.systems.user_setup import variables_with_home

WITHIN_REAL_S = 180
PACED_CALLS_PER_REAL_S = 50
NUMBERS = count(1)
FIRST_NUMBER = 0

IN_A_USERS_SETUP = """
import {module} as module

def test_it(cluster_factory):
    module.{contract}().survive_a_rolling_upgrade_a_skewed_clock_and_a_power_loss(cluster_factory)
"""


def require(system: ReadyMade) -> ReadyMade:
    try:
        system.programs("")
    except NotInstalled as missing:
        pytest.skip(str(missing))
    return system


def within_s(cluster) -> float:
    return WITHIN_REAL_S / cluster.time_scale


def wait_for_writes(cluster, clients) -> None:
    enough = clients.acknowledged + 10
    cluster.wait_until(lambda: clients.acknowledged, lambda seen: seen >= enough, within_s=within_s(cluster))


@pytest.mark.slow
class Contract:
    system: ClassVar[ReadyMade]
    """It has the settings with which no acknowledged write is lost."""
    speed: ClassVar[float | None]
    """It is None in proxy mode."""
    application: ClassVar[type[applications.Application]]
    setting: ClassVar[tuple[str, Any]]
    """A harmless setting, and a value that is not its default."""
    read_setting: ClassVar[Callable[[Node], object]]
    rejected: ClassVar[dict[str, Any]]
    drilled: ClassVar[type[applications.Application] | None] = None
    """The application for the primary address, if `application` cannot use that."""
    key: ClassVar[str | None] = None
    survived_faults: ClassVar[tuple[str, ...]] = ("partition", "kill", "pause")
    is_drilled_at_one_address = True
    is_linearizable = False
    has_leader = True
    syncs_each_write = True
    survives_two_failures = False

    @pytest.fixture(scope="class")
    @classmethod
    def cluster(cls, cluster_factory_class):
        script = [sys.executable, applications.__file__, cls.application.__name__, str(FIRST_NUMBER)]
        command = Command([*script, "{url[db]}", "{addresses[db]}"], netns=cls.system.netns is not False)
        app = ExternalProgram(command, ready=LogLine("stored"), boot_real_s=WITHIN_REAL_S)
        return cluster_factory_class(nodes={"app": app, "db": require(cls.system)}, speed=cls.speed)

    @pytest.fixture
    def client(self, cluster):
        with closing(self.application(cluster.url, cluster.addresses)) as application:
            yield application

    @pytest.fixture
    def users_variables(self, cluster, monkeypatch, tmp_path):  # noqa: ARG002 - it has to start first
        """They are set after the start, so that the launcher does not pass them on to later tests."""
        for name, value in variables_with_home(tmp_path).items():
            monkeypatch.setenv(name, value)

    def target(self, cluster) -> Node:
        """Return the node that a failover removes."""
        return cluster.wait_leader(within_s=within_s(cluster)) if self.has_leader else cluster["db"].nodes[0]

    def fail_over(self, cluster, **options) -> tuple[Node, Node]:
        """Return the node that was removed, and its successor. The leader may change just before that."""
        old = self.target(cluster)
        new = cluster.fail_over(None if self.has_leader else old, **options)
        isolated = cluster.faults[-1].description.split()[:2] if options else []
        removed = (node for node in cluster["db"].nodes if not node.is_running or node.name in isolated)
        return next(removed, old), new

    def store(self, cluster, client) -> int:
        number = next(NUMBERS)
        cluster.wait_until(lambda: client.add(number), None, within_s=within_s(cluster))
        return number

    def wait_for_numbers(self, cluster, client, *numbers: int) -> None:
        cluster.wait_until(client.numbers, {FIRST_NUMBER, *numbers}.issubset, within_s=within_s(cluster))

    def assert_positions_advance(self, cluster, key: str | None = None) -> None:
        def write_and_read_positions():
            leader = cluster.wait_leader(within_s=within_s(cluster), key=key)
            others = [node for node in cluster["db"].nodes if node is not leader]
            self.system.write(leader, others, key)
            return sorted(self.system.log_positions(leader, others, key).values())

        before = cluster.wait_until(write_and_read_positions, bool, within_s=within_s(cluster))
        assert len(before) == self.system.nodes
        cluster.wait_until(
            write_and_read_positions, lambda now: now[0] > before[-1], within_s=within_s(cluster)
        )

    @pytest.mark.essential
    def test_an_application_can_write_as_soon_as_it_starts(self, cluster, client):
        assert all(node.name.startswith("db-") for node in cluster["db"].nodes)
        assert cluster["db"].url == cluster.url
        self.wait_for_numbers(cluster, client)  # The node "app" has made one attempt to store the first.

    def test_the_leader_is_known_or_the_system_says_that_it_has_none(self, cluster):
        if self.has_leader:
            assert cluster.wait_leader(within_s=within_s(cluster)) in cluster["db"].nodes
            return
        for call in (cluster["db"].leader, cluster.fail_over):
            with pytest.raises(Unsupported, match="no leader"):
                call()

    @pytest.mark.usefixtures("users_variables")
    @pytest.mark.essential
    def test_no_acknowledged_write_is_lost_in_a_failover_by_a_partition(self, cluster):
        with cluster.check("set", within_s=within_s(cluster)) as clients:
            wait_for_writes(cluster, clients)
            old, new = self.fail_over(cluster, by="partition")
            assert old.is_running
            assert new is not old
            assert old.name in cluster.faults[-1].description
            assert not self.has_leader or cluster.leader() is new
            wait_for_writes(cluster, clients)
            cluster.heal()
            cluster.wait_ready(within_s=within_s(cluster))
            wait_for_writes(cluster, clients)

    @pytest.mark.cutheal_accept("idle-fault", reason="the isolated application is idle")
    def test_an_unmodified_client_follows_two_failovers_in_a_row_and_loses_nothing(self, cluster, client):
        """The smallest cluster survives one failure, so the old leader returns, but nothing waits for it."""
        numbers = [self.store(cluster, client)]
        with cluster.isolate("app"):  # A fault outside of the system must not end the wait for replicas.
            for _ in range(2):
                old, new = self.fail_over(cluster)
                assert (old.condition, new.condition) == ("killed", "running")
                assert not self.has_leader or cluster.leader() is new
                numbers.append(self.store(cluster, client))
                self.wait_for_numbers(cluster, client, *numbers)
                old.restart()
        cluster.wait_ready(within_s=within_s(cluster))

    @pytest.mark.cutheal_accept("idle-fault", reason="the client is used only before and after")
    def test_a_failover_too_many_is_refused_and_a_wiped_node_joins_again(self, cluster, client):
        number = self.store(cluster, client)
        cluster.wait_ready(within_s=within_s(cluster))
        if helpers := [node for node in cluster["db"].nodes if node.name.endswith(("sentinel1", "etcd1"))]:
            helpers[0].restart(wipe=True)
        old, new = self.fail_over(cluster)
        if not self.survives_two_failures:
            with pytest.raises(Unsupported, match="restart"):
                cluster.fail_over(None if self.has_leader else new)
        (old.data_dir / "trace").touch()
        old.restart(wipe=True)
        assert not (old.data_dir / "trace").exists()
        self.wait_for_numbers(cluster, client, number)

    @pytest.fixture
    def paced_clients(self, monkeypatch):
        """At full speed, they would use both CPUs for as long as the servers' timers take."""
        speed = self.speed or 1  # It multiplies the number of clients, and divides their pauses.
        think_real_s = check_plan.MIN_CLIENTS * speed**2 / PACED_CALLS_PER_REAL_S
        monkeypatch.setattr(check_plan, "THINK_REAL_S", think_real_s)

    @pytest.mark.usefixtures("paced_clients")
    def test_the_default_workload_passes_under_each_fault_of_a_nemesis(self, cluster):
        """Random or overlapping faults would sometimes meet a server's own bug, as in ZooKeeper 3.8."""
        model = "register" if self.is_linearizable else "set"
        with cluster.check(model, within_s=within_s(cluster)) as clients:
            for seed, kind in enumerate(self.survived_faults):
                wait_for_writes(cluster, clients)
                with cluster.nemesis(nodes=["db"], faults=[kind], for_s=12, seed=seed):
                    pass
                cluster.wait_ready(within_s=within_s(cluster))
        if not self.is_linearizable:
            with pytest.raises(Unsupported, match="set"):
                cluster.check("register")

    @pytest.mark.parametrize("event", DRILLS)
    def test_a_careful_client_recovers_in_a_drill(self, cluster, event):
        if self.is_drilled_at_one_address:
            servers = cluster.primary_url, [cluster.primary_address]
        else:
            servers = cluster.url, cluster.addresses
        with closing((self.drilled or self.application)(*servers)) as client:
            acknowledged = [self.store(cluster, client)]

            def add():
                client.add(number := next(NUMBERS))
                acknowledged.append(number)

            cluster.drill(event, add, within_real_s=WITHIN_REAL_S, key=self.key)
            assert all(node.is_running for node in cluster.nodes)
            may_lose_writes = event in ("kill", "silence")  # Replication may be asynchronous.
            self.wait_for_numbers(cluster, client, *(acknowledged[:1] if may_lose_writes else acknowledged))

    def test_a_speed_that_does_not_work_is_refused(self, cluster_factory):
        with pytest.raises(BadSpec, match="speed"):
            cluster_factory(program=require(self.system), speed=self.system.max_speed + 1)

    def test_a_rejected_setting_gets_one_line(self, cluster_factory):
        with pytest.raises(ProgramError) as caught:
            cluster_factory(program=replace(require(self.system), settings=self.rejected))
        ((name, value),) = self.rejected.items()
        assert "\n" not in str(caught.value)
        assert name in str(caught.value) or str(value) in str(caught.value)

    def test_a_missing_server_gets_one_line(self, tmp_path):
        require(self.system)
        with pytest.raises(NotInstalled, match=f"^bin_dir: .*{tmp_path}.*$"):
            replace(self.system, bin_dir=tmp_path).programs("")

    @pytest.fixture
    def beside_a_paused_twin(self, cluster):
        """The shared cluster keeps its ports and files, but leaves the CPUs to the last test's own."""
        for node in cluster.nodes:
            if node.is_running:
                node.pause()

    @pytest.mark.usefixtures("beside_a_paused_twin")
    def test_it_survives_an_upgrade_and_a_power_loss_in_a_users_setup(self, tmp_path):
        """Nodes inherit the environment in which pytest has started, so this takes another pytest."""
        source = IN_A_USERS_SETUP.format(module=type(self).__module__, contract=type(self).__name__)
        (tmp_path / "test_inner.py").write_text(source)
        path = os.pathsep.join(entry for entry in os.get_exec_path() if not entry.endswith("/sbin"))
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        options = ["-o", f"pythonpath='{Path(__file__).parents[2]}'", "-o", "markers=slow\nsystems"]
        with TemporaryDirectory(prefix="with spaces ") as temporary:
            Path(temporary).chmod(0o711)  # Under root, some servers run as another user.
            setup = inherited | variables_with_home(tmp_path) | {"PATH": path, "TMPDIR": temporary}
            argv = [sys.executable, "-m", "pytest", *options, *DISABLED_PLUGINS.split()]
            ran = subprocess.run(argv, cwd=tmp_path, env=setup, capture_output=True, text=True, check=False)
        assert (ran.returncode, "1 passed" in ran.stdout) == (0, True), ran.stdout + ran.stderr

    def survive_a_rolling_upgrade_a_skewed_clock_and_a_power_loss(self, cluster_factory):
        cluster = cluster_factory(program=require(self.system), speed=self.speed, disk=True)
        name, value = self.setting
        new = replace(self.system, settings={**self.system.settings, name: value})
        first = cluster.nodes[0]
        assert str(type(self).read_setting(first)) != str(value)
        with cluster.check("set", within_s=within_s(cluster)) as clients:
            wait_for_writes(cluster, clients)
            with first.clock("+1s"):
                wait_for_writes(cluster, clients)
            clients.stop()
            cluster.wait_ready(within_s=within_s(cluster))
            for node in () if self.syncs_each_write else cluster.nodes:
                node.pause()
                node.disk.sync()
            cluster.lose_power()
            for node in cluster.nodes:
                node.restart()
            cluster.wait_ready(within_s=within_s(cluster))
            for node in cluster.nodes:
                node.terminate()
                node.restart(program=new)
        assert str(type(self).read_setting(first)) == str(value)


class OperatedContract(Contract):
    """The further promises of the systems whose clients have one address, and that run in both modes."""

    careless: ClassVar[Callable[[str], AbstractContextManager[Callable[[], object]]]]
    """Opens the usual client with its defaults at a URL."""

    @pytest.mark.parametrize("event", ["switchover", "silence"])
    def test_a_careless_client_does_not_recover_in_a_drill(self, cluster, event):
        with type(self).careless(cluster.primary_url) as write, pytest.raises(NotRecovered) as caught:
            cluster.drill(event, write, within_real_s=2)
        assert (IN_MID_WRITE in str(caught.value)) is (event == "silence")
        assert all(node.is_running for node in cluster.nodes)

    def test_the_history_names_the_primary_as_the_node_that_has_taken_a_write(self, cluster):
        with cluster.check("set", within_s=within_s(cluster)) as clients:
            wait_for_writes(cluster, clients)
        operations = clients.history().operations
        writes = [write for write in operations if (write.f, write.outcome) == ("add", "ok")]
        assert {write.serving_node for write in writes} == {cluster.leader().name}
