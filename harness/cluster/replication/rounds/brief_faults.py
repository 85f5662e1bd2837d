"""Hit one node with a full disk, failed syncs, torn writes and short cuts, one after another.

The other scenarios use faults that a store notices, and judge it at once. Here each fault is short, and only
existing keys change, so that no failure detector, snapshot or new key sets off a repair by luck.

This finds an ignored disk error, a torn log, and a message that is sent twice or never repeated.
"""

from contextlib import nullcontext
from enum import Enum, auto
from functools import partial

from cutheal.harness.checkers.history import Kind
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.large_values import KB_BYTES, new_label
from cutheal.harness.cluster.replication.clients.sample_writes import Sample
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.rules.stories import PROBE
from cutheal.harness.cluster.replication.staging.scenario_run import UPDATE_WAIT, ScenarioRun
from cutheal.harness.cluster.replication.staging.stage import REPLICATION_ATTEMPT, Stage
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.faults.parameters import DiskFaultKind
from cutheal.harness.machine.disks.disk_control import DiskFault
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

BRIEF = 1 / 10
REST = 10
"""How long most faults last, and how long the nodes rest after the deletes."""

LARGE_VALUE_KB = 20
"""Such a value needs new blocks, and spans several, so that a full disk or a power loss can cut it."""

POWER_LOSS_SEEDS = (0, 1)

_DISK_EVENTS: dict[DiskFaultKind, Event] = {"full": Event.DISK_FULL, "fsync": Event.SYNC_FAILED}


class _Way(Enum):
    """How an error of the disk meets a node."""

    AFTER_CHANGES = auto()
    """It hits the work that follows an acknowledgement."""
    DURING_CHANGES = auto()
    ONCE = auto()
    """It hits one call of a change, so that a retry succeeds."""


def brief_faults(stage: Stage, a: Node, b: Node, _c: Node) -> None:
    """Hit `a` with one short fault after another, and look for the damage later.

    1. Fill its disk, and let its syncs fail, each for a moment and for one call. It may exit or stop
       serving, and is then started again.
    2. Cut its power in the middle of a write.
    3. Drop the replies from and to it, and refuse its connections.
    4. Delete most keys, rest for ten times `for_s`, and restart the nodes one at a time.

    This finds an error of the disk that is ignored, the remains of a write in the middle of a log, a message
    that is sent only once, and a copy that outlives its tombstone.
    """
    chain = _Chain(stage, a, b)
    with stage.short_round(Event.RAN.of()):
        if stage.is_durable:
            chain.fail_disk()
            chain.tear_writes()
        else:
            stage.verdict.note_fact("no disk has failed, because the store is not durable")
        chain.cut("lose_replies", Event.REPLIES_LOST, duration=1)
        chain.cut("refuse", Event.REFUSED, duration=BRIEF)
        chain.delete_and_rest()


class _Chain:
    """The faults of one node. After each, the nodes have to agree."""

    def __init__(self, stage: Stage, victim: Node, peer: Node) -> None:
        is_refused = stage.refused_samples(
            {"large": Sample(value=new_label(stage.keys, LARGE_VALUE_KB * KB_BYTES))}
        )
        self._stage = stage
        self._victim = victim
        self._run = ScenarioRun(stage)
        self._updating = partial(
            self._run.updating, victim, peer, value_kb=None if is_refused else LARGE_VALUE_KB
        )

    def fail_disk(self) -> None:
        """Let each error of the disk meet the node in each way."""
        faults = [self._fail_disk_in(kind, way) for kind in _DISK_EVENTS for way in _Way]
        if all(fault.had_no_effect for fault in faults):
            self._stage.verdict.observe(
                Case.IDLE_FAULT,
                "no error of a disk met a write or a sync; keep each node's data in node.data_dir, or raise "
                "for_s= to ten times the interval of its writes",
                self._victim.name,
            )

    def tear_writes(self) -> None:
        """Cut the power while a sync is waiting, so that the disk keeps only a part of a write."""
        stage, victim = self._stage, self._victim
        stage.course.moment = Event.WRITE_TORN.of(victim)
        for seed in POWER_LOSS_SEEDS:
            stage.await_writers()
            with victim.injector.disk().slow(2000 * stage.real_s(UPDATE_WAIT)) as delay, self._updating():
                delay.is_exempt = True
                victim.lose_power(seed=seed)
                delay.heal()
                stage.start(victim)
            self._run.wait_agreed()

    def cut(self, kind: str, event: Event, *, duration: float) -> None:
        """Separate the node while keys change. The heal does not wait for a client's timeout."""
        stage = self._stage
        stage.await_writers()
        stage.course.moment = event.of(self._victim)
        with stage.separate(self._victim, cut=kind) as cut, self._updating():
            stage.wait(duration)
            cut.heal()
        self._run.wait_agreed()

    def delete_and_rest(self) -> None:
        """Delete keys, let their tombstones expire, and make each durable node read its files again."""
        stage = self._stage
        stage.await_writers()
        self._run.delete()
        self._run.wait_agreed()
        stage.wait(REST)
        for node in list(stage.nodes) if stage.is_durable else ():
            stage.course.moment = Event.RESTARTED_AFTER_REST.of(self._victim, node)
            stage.restart(node)
            self._run.wait_agreed()

    def _fail_disk_in(self, kind: DiskFaultKind, way: _Way) -> DiskFault:
        stage, victim = self._stage, self._victim
        stage.await_writers()
        if way is _Way.AFTER_CHANGES:
            with self._updating():
                pass
        stage.course.moment = _DISK_EVENTS[kind].of(victim)
        with (
            stage.store.parts.waits.expect_crash(victim, within_s=0, optional=True),
            victim.injector.disk().inject(kind, once=way is _Way.ONCE) as fault,
        ):
            fault.is_exempt = True  # The caller accounts for all of them together.
            with nullcontext() if way is _Way.AFTER_CHANGES else self._updating():
                stage.wait(BRIEF)
                fault.heal()
            self._kill_if_out_of_service()
        if self._exits_before_agreement():
            stage.verdict.note_fact(f"{victim.name} had to be started again {stage.course.moment}")
        # Damaged files must be read before a compaction replaces them. After a failed sync, that takes a
        # reset, because Linux keeps showing the data that the disk has not stored.
        if not fault.had_no_effect and (kind == "fsync" or way is _Way.ONCE):
            victim.lose_power()
        if not victim.is_running:
            stage.start(victim)
            self._run.wait_agreed()
        return fault

    def _kill_if_out_of_service(self) -> None:
        """Kill the victim if it has stopped serving for good, which is as safe as an exit."""
        stage, victim = self._stage, self._victim
        unused_key = stage.keys.new(PROBE)  # A read of a changed key could repair that.

        def serves() -> bool:
            is_ready = victim.is_running and stage.are_ready(victim)
            return is_ready and stage.client.replicas.read_key(victim.name, unused_key)[0] is Kind.OK

        poll, reaction_real_s = stage.timing.poll, stage.real_s(REPLICATION_ATTEMPT)
        has_stopped = poll(f"{victim.name} to react", lambda: not serves(), reaction_real_s)
        if has_stopped and not poll(f"{victim.name} to serve", lambda: not victim.is_running or serves()):
            victim.kill()

    def _exits_before_agreement(self) -> bool:
        """Wait until the nodes agree, or until the victim has exited. No other node may do that."""
        parts = self._stage.store.parts
        try:
            if self._victim.is_running:
                self._run.wait_agreed()
                parts.waits.check_alive_now()
        except NodeDied:
            if [node for node in parts.nodes if node.condition is ProcessState.CRASHED] != [self._victim]:
                raise
        return not self._victim.is_running
