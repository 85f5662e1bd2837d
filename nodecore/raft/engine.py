"""Raft's thread: it drives one `Raft`, does what that wants done, and answers who asked."""

import itertools
import random
import secrets
import socket
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import closing
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.consistency.protocol import ReadRequest, Response
from cutheal.nodecore.core.model.events import Tick
from cutheal.nodecore.core.raft import member, messages
from cutheal.nodecore.core.raft.status import RaftStatus
from cutheal.nodecore.errors import NodeError, NoLeader, OutcomeUnknown
from cutheal.nodecore.raft import machine, released, transport
from cutheal.nodecore.raft.storage import Folder, Storage, Unreadable
from cutheal.nodecore.runtime import inbox, logs, loop

_PAUSE_AFTER_FAULT_S = 0.1
"""A member that fails again and again must not spin."""
_FAULTS_PER_LINE = 100
"""One that fails for ever must not fill the log: the first says it, then one in ten seconds."""

LogRequest = str | ReadRequest
"""The text of a command, or a linearizable read."""


MemberRequest = LogRequest | messages.Operating


class MemberThread(Struct):
    """Runs one member; `changed` is called with each new status, from the thread.

    Invariants: a fault ends the member as a kill would, and it starts again with what its disk has; when the
    thread ends, whatever the reason, everybody who waits is told, and the status says so.
    """

    _config: NodeConfig
    _log: logs.LogWriter
    _counts: loop.EventCounts
    _machine: machine.StateMachine
    _changed: Callable[[RaftStatus], None]
    status: RaftStatus
    """What the thread knew at its last turn."""
    _inbox: inbox.Inbox[tuple[MemberRequest, Future[Response]]] = field(default_factory=inbox.Inbox)
    _open: dict[int, tuple[MemberRequest, Future[Response]]] = field(default_factory=dict)
    """Those that wait, by the number that they have for `Raft`."""
    _numbers: Iterator[int] = field(default_factory=lambda: itertools.count(1))
    _upcoming: list[messages.RaftEvent] = field(default_factory=list)
    """What follows from the effects at hand."""
    _stopping: threading.Event = field(default_factory=threading.Event)
    _has_ended: bool = False
    _faults: int = 0
    _thread: threading.Thread | None = None

    def start(self, bound: socket.socket, dial: Mapping[str, str], arrivals: loop.ProbeArrivals) -> None:
        """Begin; what is slow, reading the folder and making the key, happens in the thread."""
        arguments = (bound, dial, arrivals)
        self._thread = threading.Thread(target=self._run, args=arguments, name="raft", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """End the thread; every request that waits fails."""
        self._stopping.set()
        self._inbox.wake()
        if self._thread is not None:
            self._thread.join()
        self._inbox.close()

    def put(self, asked: MemberRequest) -> Future[Response]:
        """Ask something, from any thread."""
        answer: Future[Response] = Future()
        answer.set_running_or_notify_cancel()
        if len(self._open) >= self._config.limits.raft_waiting_max:
            sentence = f"{len(self._open)} requests wait for Raft already; nothing was done"
            answer.set_exception(NoLeader(sentence))
            return answer
        self._inbox.put((asked, answer))
        if self._has_ended:
            self._turn_away()
        return answer

    # ---- the thread ----------------------------------------------------------------------------------

    def _run(self, bound: socket.socket, dial: Mapping[str, str], arrivals: loop.ProbeArrivals) -> None:
        problem = "Raft has stopped on this node"
        try:
            with closing(transport.MemberLinks(self._config, bound, dial, arrivals, self._inbox)) as links:
                while not self._stopping.is_set():
                    self._live(links)
        except Exception as error:  # noqa: BLE001  the last resort: whoever waits must learn that it is over
            self._log.write("error", "raft_failed", error=repr(error))
            problem = f"Raft has failed: {error!r}"
        self._publish(RaftStatus(members=self.status.members, problem=problem))
        self._give_up()
        self._has_ended = True
        self._turn_away()

    def _live(self, links: transport.MemberLinks) -> None:
        """Be a member, from what the disk has until something goes wrong.

        Raises:
            Unreadable: a file on the disk is, or belongs to another member.
        """
        try:
            with closing(self._storage()) as storage:
                raft = self._member(storage)
                while not self._stopping.is_set():
                    self._turn(raft, storage, links)
        except Unreadable:
            raise
        except Exception as error:  # noqa: BLE001  a full disk, or one message: neither must end Raft for ever
            self._note_fault(error)
            self._give_up()

    def _storage(self) -> Storage:
        config = self._config
        if config.data_dir is None:
            return Storage()
        folder = Path(config.data_dir)
        released.bring_up_to_date(folder, config.address, config.members, is_synced=config.raft_sync)
        return Folder(folder, config.address, is_synced=config.raft_sync)

    def _member(self, storage: Storage) -> member.Raft:
        """Return the member that the disk knows; at first those of the configuration are the others."""
        config = self._config
        real = config.timings.scaled(config.time_scale)
        first = () if config.raft_join else config.members
        if self._faults:
            self._machine.restore(b"")
        self._upcoming = [Tick()]
        if config.members_file is not None or config.address_server is not None:
            self._upcoming.append(messages.MembersWanted(config.members))
        draw, asker = random.Random().uniform, secrets.token_hex(8)
        return member.Raft(config.address, storage.read(), first, real, config.limits, draw, asker)

    def _turn(self, raft: member.Raft, storage: Storage, links: transport.MemberLinks) -> None:
        """Do what there is to do now, then wait for more."""
        events, self._upcoming = self._upcoming, []
        has_room = storage.has_room(self._config.limits.raft_command_bytes_max)
        if has_room is raft.is_full:
            events.insert(0, messages.DiskChanged(not has_room))
        for event in events:
            for effect in raft.handle(event, time.monotonic()):
                self._perform(effect, raft, storage, links)
        self._note(raft, storage)
        if self._upcoming:
            return
        due_s = raft.next_deadline()
        heard = links.hear(None if due_s is None else max(0.0, due_s - time.monotonic()))
        self._upcoming = [*(messages.Heard(*said) for said in heard), *self._asked()] or [Tick()]

    def _asked(self) -> Iterator[messages.RaftEvent]:
        """Yield what was put since, all requests at once: one write to the disk is enough for them."""
        writes, reads = [], []
        for asked, answer in self._inbox.take():
            number = next(self._numbers)
            self._open[number] = (asked, answer)
            match asked:
                case str():
                    writes.append((number, asked))
                case ReadRequest():
                    reads.append(number)
                case messages.HandOver():
                    yield messages.HandOver(number, asked.target)
                case _:
                    self._open.pop(number)
                    answer.set_result(Response(success=True))
                    yield asked
        if writes or reads:
            yield messages.ClientsAsked(writes=tuple(writes), reads=tuple(reads))

    def _perform(
        self, effect: messages.RaftEffect, raft: member.Raft, storage: Storage, links: transport.MemberLinks
    ) -> None:
        if isinstance(effect, messages.Keeping):
            storage.keep(effect)
            return
        match effect:
            case messages.Send(target, message):
                links.send(target, message)
            case messages.Apply(entry):
                answer = self._machine.apply(entry.command)
                if entry.asker == raft.asker:
                    self._answer(entry.number, answer)
            case messages.Restore(snapshot):
                self._machine.restore(snapshot.state)
            case messages.Serve(number):
                asked = self._open[number][0]
                assert isinstance(asked, ReadRequest)
                self._answer(number, self._machine.read(asked))
            case messages.Fail(number, error):
                self._answer(number, error)
            case messages.Ordered(number, problem):
                self._answer(number, Response(success=not problem, status=400, error_message=problem))
            case messages.TakeSnapshot(snapshot):
                self._take_snapshot(snapshot, storage)

    def _take_snapshot(self, wanted: messages.Snapshot, storage: Storage) -> None:
        snapshot = replace(wanted, state=self._machine.save())
        try:
            storage.keep(messages.KeepSnapshot(snapshot))
        except OSError as error:  # the disk is full: the log goes on as long as it can
            self._log.write("warning", "raft_snapshot_failed", error=repr(error))
        else:
            self._upcoming.append(messages.SnapshotTaken(snapshot))

    # ---- who waits -----------------------------------------------------------------------------------

    def _answer(self, number: int, answer: machine.LogAnswer) -> None:
        _, waiting = self._open.pop(number)
        if isinstance(answer, NodeError):
            self._counts.add("raft_requests", "definite" if answer.definite else "indefinite")
        else:
            self._counts.add("raft_requests", "applied")
        if isinstance(answer, Exception):
            waiting.set_exception(answer)
        else:
            waiting.set_result(answer)

    def _give_up(self) -> None:
        """Nobody here knows any more what becomes of what was asked."""
        why = self.status.problem or "Raft has failed on this node"
        for number, (asked, _) in list(self._open.items()):
            unknown = OutcomeUnknown(f"{why}; it may or may not be done")
            self._answer(number, unknown if isinstance(asked, str) else NoLeader(why))

    def _turn_away(self) -> None:
        """The thread has ended, and will hear of nothing more."""
        for _, answer in self._inbox.take():
            self._counts.add("raft_requests", "definite")
            answer.set_exception(NoLeader(f"{self.status.problem}; nothing was done"))

    # ---- what is told --------------------------------------------------------------------------------

    def _note(self, raft: member.Raft, storage: Storage) -> None:
        """Tell what has changed, the disk and the observers."""
        if raft.commit_index > self.status.commit_index:
            storage.committed(raft.commit_index)
        self._publish(
            RaftStatus(
                role=raft.role,
                leader=raft.leader,
                term=raft.term,
                members=raft.members,
                commit_index=raft.commit_index,
                applied_index=raft.applied_index,
                problem="the disk has no room for a long record" if raft.is_full else "",
            )
        )

    def _publish(self, status: RaftStatus) -> None:
        before, self.status = self.status, status
        if (before.role, before.leader, before.term) != (status.role, status.leader, status.term):
            self._log.write("info", "raft_leader", state=status.role, leader=status.leader, term=status.term)
        if before.members != status.members:
            self._log.write("info", "raft_members", members=",".join(status.members))
        if before != status:
            self._changed(status)

    def _note_fault(self, error: Exception) -> None:
        self._faults += 1
        if self._faults % _FAULTS_PER_LINE == 1:
            where = "".join(traceback.format_tb(error.__traceback__)[-2:])
            self._log.write("error", "raft_fault", error=repr(error), faults=self._faults, where=where)
        self._stopping.wait(_PAUSE_AFTER_FAULT_S)
