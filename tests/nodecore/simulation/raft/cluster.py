"""A simulated Raft group: processes that run the real algorithm and storage code, and their network.

The driver here follows `nodecore.raft.engine`, but performs one effect at a time. A process can therefore be
paused, delayed or killed between any two effects, and its disk can crash it between any two file operations.
"""

import itertools
import json
import zlib
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from cutheal.nodecore.config import Limits, Timings
from cutheal.nodecore.core.model.events import Tick
from cutheal.nodecore.core.raft import effects, events
from cutheal.nodecore.core.raft.member import Raft
from cutheal.nodecore.core.raft.member_state import MemberState
from cutheal.nodecore.core.raft.messages import RaftMessage
from cutheal.nodecore.core.raft.persistent_state import Snapshot
from cutheal.nodecore.core.raft.status import RaftRole
from cutheal.nodecore.raft.storage import DataDirectory
from tests.nodecore.core.world import World
from tests.nodecore.simulation.outcome import Violation
from tests.nodecore.simulation.raft.crash_points import CrashPlanner, FaultKind, PlannedFault
from tests.nodecore.simulation.raft.disk import Crash, SimulatedDisk
from tests.nodecore.simulation.raft.recovery import RecoveryChecker
from tests.nodecore.simulation.raft.safety import SafetyChecker

TIMINGS = Timings()
MAX_SLOW_WRITE_S = 2.0

# These are smaller than in production, but a command still spans pages, and a snapshot spans chunks.
LARGE_COMMAND_BYTES = 9000
CHUNK_BYTES = 1024
MIN_SNAPSHOT_BYTES = 2500


@dataclass(frozen=True, slots=True, kw_only=True)
class Noise:
    """The random faults that affect a group continuously. The defaults describe a healthy group."""

    loss: float = 0.0
    """The fraction of messages that are lost. The same fraction is delivered twice."""
    max_duplicate_delay_s: float = 8.0
    max_latency_s: float = 0.02
    slow_write_rate: float = 0.0
    crashes: CrashPlanner | None = None


@dataclass(slots=True)
class Process:
    """One incarnation of a member."""

    raft: Raft
    storage: DataDirectory
    inbox: deque[events.RaftEvent] = field(default_factory=deque)
    pending_effects: deque[effects.RaftEffect | PlannedFault] = field(default_factory=deque)
    is_paused: bool = False
    is_busy: bool = False
    """The process is executing, or waiting for a slow disk."""
    tick_at: float | None = None
    checked_commit_index: int = 0
    has_stored: bool = False
    """It has performed a storage effect since the last recovery check."""
    recovery_checks_left: int = 2
    command_count: int = 0
    """The state of the state machine: the number of commands that were applied."""
    in_flight_loss: float = 0.0
    """After a power loss, the fraction of the messages in flight that never left the machine."""

    @property
    def state(self) -> MemberState:
        return self.raft.state


class SimulatedCluster:
    """The members of one Raft group, on the clock and the network of `world`.

    Subclasses can attach a real state machine by overriding `apply`, `save` and `restore`.
    """

    def __init__(
        self, world: World, initial_members: tuple[str, ...], noise: Noise, snapshot_interval: int = 20
    ) -> None:
        self.world = world
        self.initial_members = initial_members
        self.noise = noise
        self.safety = SafetyChecker(initial_members)
        self.processes: dict[str, Process] = {}
        """The processes that are alive, by address."""
        self.disks = {address: SimulatedDisk(world.random) for address in world.addresses}
        self.clock_rates = dict.fromkeys(world.addresses, 1.0)
        self.on_crash: Callable[[str, bool], None] = lambda _address, _was_leader: None
        """Called when a planned fault or a disk error has ended a process."""
        self.on_leader_progress: Callable[[str], None] = lambda _address: None
        """Called when a member has been elected, and when a leader has committed entries."""
        self._recovery = RecoveryChecker(self.safety, world.random)
        for address, disk in self.disks.items():
            self._recovery.watch(address, disk)
        self._last_states: dict[str, MemberState] = {}
        """The state of each live member, and of each dead one whose disk holds its last log."""
        self._limits = Limits(raft_compact_entries=snapshot_interval)
        self._ids = itertools.count(1)
        self._held_messages: list[tuple[str, events.MessageReceived]] = []

    def apply(self, address: str, command: str) -> None:
        """Apply a command to a member's state machine."""

    def save(self, address: str) -> str:  # noqa: ARG002 - used by subclasses
        """Return the state of a member's state machine."""
        return ""

    def restore(self, address: str, saved: str) -> None:
        """Replace the state of a member's state machine."""

    def running(self) -> dict[str, MemberState]:
        """Return the state of each member that is alive and not paused."""
        return {
            address: process.state for address, process in self.processes.items() if not process.is_paused
        }

    def leaders(self) -> list[MemberState]:
        """Return the running members that consider themselves leaders."""
        return [state for state in self.running().values() if state.role is RaftRole.LEADER]

    def start(self, address: str) -> None:
        """Start a member from its disk. A planned fault or a disk error can end it during recovery."""
        disk = self.disks[address]
        if self.world.random.random() < 0.3:
            disk.evict_clean_pages()
        fault = self.noise.crashes.plan("recovery") if self.noise.crashes else None
        if fault is not None:
            _arm(disk, fault)
        try:
            storage, stored = self._recovery.recover(address, disk)
        except Crash, OSError:
            self._crash(address, fault)
            return
        disk.operations_until_crash = None
        members = self.initial_members if address in self.initial_members else ()
        origin = f"{address}/{next(self._ids)}"
        uniform = self.world.random.uniform
        raft = Raft(address, stored, members, TIMINGS, self._limits, uniform, origin, chunk_bytes=CHUNK_BYTES)
        self.processes[address] = Process(raft, storage)
        self._last_states[address] = raft.state
        self.deliver(address, Tick())

    def kill(self, address: str) -> None:
        """End a process. The page cache and the messages that it has sent survive."""
        process = self.processes.pop(address, None)
        if process is not None and (process.is_busy or process.pending_effects):
            del self._last_states[address]
        self.disks[address].operations_until_crash = None

    def lose_power(self, address: str, in_flight_loss: float = 0.5) -> None:
        if address in self.processes:
            self.processes[address].in_flight_loss = in_flight_loss
        self.kill(address)
        self.disks[address].lose_power()

    def pause(self, address: str) -> None:
        if address in self.processes:
            self.processes[address].is_paused = True

    def resume(self, address: str) -> None:
        if address in self.processes:
            self.processes[address].is_paused = False
            self.deliver(address, Tick())

    def release_held_messages(self) -> None:
        """Deliver the messages that a cut has held back, in random order."""
        held, self._held_messages = self._held_messages, []
        for target, event in held:
            self.world.later(self.world.random.uniform(0.0, 0.5), partial(self.deliver, target, event))

    def submit(self, address: str, *, writes: int = 0, reads: int = 0, command: str = "write") -> int:
        """Send concurrent client requests to a member. Return an ID that is lower than theirs."""
        watermark = next(self._ids)
        process = self.processes.get(address)
        if process is not None and not process.is_paused:
            write_ids = [next(self._ids) for _ in range(writes)]
            read_ids = tuple(next(self._ids) for _ in range(reads))
            for request_id in (*write_ids, *read_ids):
                self.safety.on_request(request_id)
            commands = tuple((request_id, command) for request_id in write_ids)
            self.deliver(address, events.ClientRequests(writes=commands, reads=read_ids))
        return watermark

    def deliver(self, address: str, event: events.RaftEvent) -> None:
        """Give an event to a member, unless it is dead."""
        process = self.processes.get(address)
        if process is not None:
            process.inbox.append(event)
            self._run(address, process)

    def _run(self, address: str, process: Process) -> None:
        """Let a process work until it is idle, waits for its disk, or dies."""
        if process.is_busy or process.is_paused:
            return
        process.is_busy = True
        fault = None
        try:
            while process.pending_effects or process.inbox:
                if not process.pending_effects:
                    self._handle(process, process.inbox.popleft())
                elif self._waits_for_disk(address, process):
                    return
                elif isinstance(effect := process.pending_effects.popleft(), PlannedFault):
                    fault = effect
                    self._inject(process, fault)
                else:
                    self._perform(process, effect)
                if not process.pending_effects:
                    self._finish_step(process)
        except Crash, OSError:
            self._crash(address, fault)
            return
        process.is_busy = False
        self._schedule_tick(address, process)

    def _handle(self, process: Process, event: events.RaftEvent) -> None:
        state = process.state
        old_role, old_term, old_members = state.role, state.term, state.members
        now = self.world.now * self.clock_rates[state.address]
        new_effects = process.raft.handle(event, now)
        deadline = process.raft.next_deadline()
        if deadline is not None and deadline <= now:
            raise Violation(f"{state.address} requested a tick in the past, so it would spin")
        if state.role is RaftRole.LEADER and (old_role, old_term) != (state.role, state.term):
            self.safety.on_elected(state)
            self.on_leader_progress(state.address)
        if state.role is RaftRole.LEADER and state.members != old_members:
            self.safety.on_configuration_appended(state, old_members)
        process.pending_effects.extend(new_effects)

        if new_effects and self.noise.crashes:
            trigger = event.message if isinstance(event, events.MessageReceived) else event
            new_members = state.members if state.members != old_members else None
            step_class = (type(trigger), frozenset(map(type, new_effects)), new_members)
            fault = self.noise.crashes.plan(step_class)
            if fault is not None:
                process.pending_effects.insert(self.world.random.randint(0, len(new_effects)), fault)

    def _finish_step(self, process: Process) -> None:
        state = process.state
        self._check_commits(process)
        is_full = not process.storage.has_space(LARGE_COMMAND_BYTES)
        event = events.DiskSpaceChanged(is_full)
        if is_full != state.is_disk_full and event not in process.inbox:
            process.inbox.appendleft(event)

    def _waits_for_disk(self, address: str, process: Process) -> bool:
        is_write = isinstance(process.pending_effects[0], effects.StorageEffect)
        if not is_write or self.world.random.random() >= self.noise.slow_write_rate:
            return False

        def wake() -> None:
            process.is_busy = False
            if self.processes.get(address) is process:
                self._run(address, process)

        self.world.later(self.world.random.uniform(0.0, MAX_SLOW_WRITE_S), wake)
        return True

    def _inject(self, process: Process, fault: PlannedFault) -> None:
        _arm(self.disks[process.state.address], fault)
        if fault.kind is FaultKind.FAILED_SYNC:
            return
        if fault.after_operations > 0 and process.pending_effects:
            effect = process.pending_effects.popleft()
            assert not isinstance(effect, PlannedFault)
            self._perform(process, effect)
        raise Crash

    def _crash(self, address: str, fault: PlannedFault | None) -> None:
        was_leader = any(leader.address == address for leader in self.leaders())
        if fault is not None and fault.kind is FaultKind.POWER_LOSS:
            self.lose_power(address)
        else:
            self.kill(address)
        self.on_crash(address, was_leader)

    def _schedule_tick(self, address: str, process: Process) -> None:
        deadline = process.raft.next_deadline()
        if deadline is None or (process.tick_at is not None and process.tick_at <= deadline):
            return
        process.tick_at = deadline

        def tick() -> None:
            if self.processes.get(address) is process and process.tick_at == deadline:
                process.tick_at = None
                self.deliver(address, Tick())

        delay_s = deadline / self.clock_rates[address] - self.world.now
        self.world.later(max(0.0, delay_s) + 1e-6, tick)

    def _perform(self, process: Process, effect: effects.RaftEffect) -> None:
        state = process.state
        if isinstance(effect, effects.Send):
            self.safety.on_send(state, effect.target, effect.message)
            if process.has_stored and process.recovery_checks_left > 0:
                # What a previous process left unsynced is most likely to matter for the first responses.
                process.has_stored = False
                process.recovery_checks_left -= 1
                self._recovery.check_power_loss(state.address, self.disks[state.address])
            self._send(process, effect.target, effect.message)
        elif isinstance(effect, effects.StorageEffect):
            if isinstance(effect, effects.SaveEntries):
                self.safety.on_save_entries(state, effect)
            process.storage.save(effect)
            process.has_stored = True
        else:
            # The commit index counts only now: a member that commits alone has to store the entries first.
            self._check_commits(process)
            self._perform_for_clients(process, effect)

    def _perform_for_clients(
        self, process: Process, effect: effects.StateMachineEffect | effects.ResponseEffect
    ) -> None:
        address = process.state.address
        match effect:
            case effects.Apply(entry, respond):
                process.command_count += 1
                self.safety.check_command_count(address, entry.index, process.command_count)
                self.apply(address, entry.command)
                if respond:
                    self.safety.on_success(entry.request_id, entry.index)
            case effects.ServeRead(request_id):
                self.safety.on_success(request_id, process.state.commit_index)
            case effects.FailRequest(request_id, error):
                self.safety.on_failure(request_id, is_definite=error.definite)
            case effects.TakeSnapshot(metadata):
                self._take_snapshot(process, metadata)
            case effects.RestoreSnapshot(snapshot):
                process.command_count, saved = _decode_snapshot(address, snapshot)
                self.safety.check_command_count(address, snapshot.last_index, process.command_count)
                self.restore(address, saved)

    def _take_snapshot(self, process: Process, metadata: Snapshot) -> None:
        address = process.state.address
        # As with gzip's timestamp, the same state is encoded differently on different members.
        payload = json.dumps([address, process.command_count, self.save(address)]).encode()
        data = payload.ljust(MIN_SNAPSHOT_BYTES)
        snapshot = replace(metadata, data=data + zlib.crc32(data).to_bytes(4))
        try:
            process.storage.save(effects.SaveSnapshot(snapshot))
        except OSError:
            return
        process.inbox.append(events.SnapshotSaved(snapshot))

    def _check_commits(self, process: Process) -> None:
        state = process.state
        if state.commit_index == process.checked_commit_index:
            return
        if state.commit_index < process.checked_commit_index:
            raise Violation(f"the commit index of {state.address} decreased")
        for entry in state.log.entries_between(process.checked_commit_index, state.commit_index):
            self.safety.on_committed(state, entry)
        self.safety.check_commit_is_final(self._last_states.values())
        process.checked_commit_index = state.commit_index
        process.storage.save_commit_index(state.commit_index)
        if state.role is RaftRole.LEADER:
            self.on_leader_progress(state.address)

    def _send(self, sender: Process, target: str, message: RaftMessage) -> None:
        rng, noise = self.world.random, self.noise
        event = events.MessageReceived(sender.state.address, message)
        if self._is_cut(target, event) or rng.random() < noise.loss:
            return
        self.world.later(
            rng.uniform(0.001, noise.max_latency_s), partial(self._arrive, sender, target, event)
        )
        if rng.random() < noise.loss:
            delay_s = rng.uniform(0.0, noise.max_duplicate_delay_s)
            self.world.later(delay_s, partial(self._arrive_again, sender, target, event))

    def _arrive(self, sender: Process, target: str, event: events.MessageReceived) -> None:
        never_left = sender.in_flight_loss and self.world.random.random() < sender.in_flight_loss
        if not never_left and not self._is_cut(target, event):
            self.deliver(target, event)

    def _arrive_again(self, sender: Process, target: str, event: events.MessageReceived) -> None:
        if self.noise.loss:  # A network that has become reliable delivers no more duplicates.
            self._arrive(sender, target, event)

    def _is_cut(self, target: str, event: events.MessageReceived) -> bool:
        """Return whether a cut stops a message, and keep the message if the cut only holds it back."""
        edge = (event.source, target)
        if edge in self.world.network.held:
            self._held_messages.append((target, event))
        return self.world.network.cuts(edge)


def _arm(disk: SimulatedDisk, fault: PlannedFault) -> None:
    if fault.kind is FaultKind.FAILED_SYNC:
        disk.failing_syncs += 1
        disk.syncs_until_failure = disk.rng.randint(0, 2)
    else:
        disk.operations_until_crash = fault.after_operations


def _decode_snapshot(address: str, snapshot: Snapshot) -> tuple[int, str]:
    data, checksum = snapshot.data[:-4], snapshot.data[-4:]
    if zlib.crc32(data).to_bytes(4) != checksum:
        raise Violation(f"{address} installed a corrupt snapshot of entry {snapshot.last_index}")
    _, command_count, saved = json.loads(data)
    return command_count, saved
