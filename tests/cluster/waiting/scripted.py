"""Nodes that report what a test tells them to, at the times that it chooses."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cutheal.harness.cluster.nodes import startup
from cutheal.harness.cluster.waiting import polling, waits
from cutheal.harness.machine.logs.logs import LogFile
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.waits import timeout_policy
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.protocol import Capability, View
from cutheal.harness.resolver.clusters import resolve
from tests.machine.waits.virtual_clock import VirtualClock

NAMES = ("s1", "s2", "s3")
HEALTHY = View(ready=True, sees=NAMES)
TIME_SCALE = 2
WITHIN_S = 30


class ScriptedNode:
    """Reports each of its `views` from the scaled second on that is its key. Its address is its name."""

    def __init__(self, name: str, roster: ScriptedRoster) -> None:
        self._roster = roster
        self.name = self.address = name
        self.views: dict[float, View | str] = {0: HEALTHY}
        self.condition = ProcessState.RUNNING
        self.disturbed = False
        self.program = roster.program
        self.plan = SimpleNamespace(members=NAMES, stage_path="/nonexistent/stage")
        self.log = LogFile(Path("/nonexistent/log"))
        self.log.last_lines = lambda _: [f"{name}-log"]
        self.state = Mock(working_directory="/srv/shop", program=self.program, part=None)
        self.state.spec = roster.plan.nodes[name]
        self.state.first_fault_mark.return_value = None
        crashes = Mock(take=lambda: None, doubt=lambda: None)
        self.lifecycle = SimpleNamespace(
            outline_or_reason=self.view_or_reason,
            crashes=crashes,
            restarts=SimpleNamespace(is_active=False),
            on_ready=lambda: None,
            check_disk=lambda: None,
            dump_stacks=lambda: None,
        )

    @property
    def is_running(self) -> bool:
        return self.condition is ProcessState.RUNNING

    def view_or_reason(self) -> View | str:
        return self.views[max(since_s for since_s in self.views if since_s <= self._roster.elapsed_s)]


class ScriptedRoster:
    """The part of a `Roster` that waits use. s2 becomes the leader at `elected_at_s`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.clock = VirtualClock(monkeypatch, timeout_policy, polling, startup)
        self.program = SimpleNamespace(
            capabilities=set(Capability),
            no_answer=(ConnectionError,),
            ready_when="to start",
            boot_real_s=None,
        )
        self.variant = Mock(election=None)
        template = NodeSpec(name="", program=self.program, variant=self.variant)
        specs = {name: replace(template, name=name) for name in NAMES}
        self.plan = replace(resolve(), template=template, nodes=specs)
        self.timeouts = timeout_policy.TimeoutPolicy(TIME_SCALE, Mock(stalled_s_since=lambda _: 0))
        self.nodes = [ScriptedNode(name, self) for name in NAMES]
        self.removed, self.clients, self.systems, self.primaries = [], [], {}, {}
        self.speed, self.is_closed, self.elected_at_s = 1, False, 0.0
        self.require, self.with_systems_expanded = Mock(), list
        monkeypatch.setattr(waits, "LeaderFinder", lambda _: Mock(active_cuts=list, survey=self._survey))
        monkeypatch.setattr(waits, "take_snapshot", lambda _, **__: Mock(text=str))
        monkeypatch.setattr(waits, "startup_status", lambda _, view: startup.summarize_view(view))

    @property
    def elapsed_s(self) -> float:
        return self.clock.elapsed_s / TIME_SCALE

    def is_at(self, scaled_s: float) -> bool:
        """Return whether this time has come, at most one poll ago."""
        return scaled_s <= self.elapsed_s < scaled_s + 0.1

    def node(self, node: ScriptedNode | str) -> ScriptedNode:
        return self.nodes[NAMES.index(node)] if isinstance(node, str) else node

    def _survey(self, names: list[str], **_: object) -> SimpleNamespace:
        is_elected = "s2" in names and self.elapsed_s >= self.elected_at_s
        return SimpleNamespace(leader="s2" if is_elected else None, details="")
