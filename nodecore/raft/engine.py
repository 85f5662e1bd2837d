"""The Raft thread, which feeds events to one `Raft` member and performs the member's effects."""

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
from typing import NamedTuple

from msgspec.structs import replace

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.consistency.protocol import ReadRequest, Response
from cutheal.nodecore.core.model.events import Tick
from cutheal.nodecore.core.raft import effects, events
from cutheal.nodecore.core.raft.member import Raft
from cutheal.nodecore.core.raft.persistent_state import PersistentState, Snapshot
from cutheal.nodecore.core.raft.status import RaftStatus
from cutheal.nodecore.errors import NodeError, NoLeader, OutcomeUnknown
from cutheal.nodecore.raft.file_system import OsFileSystem
from cutheal.nodecore.raft.machine import RequestResult, StateMachine
from cutheal.nodecore.raft.migration import migrate
from cutheal.nodecore.raft.storage import NoStorage, Storage, open_data_directory
from cutheal.nodecore.raft.storage_errors import UnreadableData
from cutheal.nodecore.raft.transport import Transport
from cutheal.nodecore.runtime.counters import Counters
from cutheal.nodecore.runtime.inbox import Inbox
from cutheal.nodecore.runtime.logfmt import LogWriter
from cutheal.nodecore.runtime.probe_arrivals import ProbeArrivals

_RESTART_DELAY_S = 0.1
"""Keeps a member that fails repeatedly from spinning."""
_FAILURES_PER_LOG_LINE = 100
"""A member that keeps failing logs its first failure, and then one about every ten seconds."""

RaftRequest = str | ReadRequest | events.OperatorEvent
"""An encoded command, a linearizable read, or an operator's request."""


class _Submission(NamedTuple):
    request: RaftRequest
    future: Future[Response]


class RaftThread:
    """Runs one member, and calls `on_status` from its thread whenever the status changes.

    If an effect fails, the member restarts from its storage as if the process had crashed. Every submitted
    request gets a result, even if the thread ends.
    """

    def __init__(
        self,
        config: NodeConfig,
        log: LogWriter,
        counts: Counters,
        machine: StateMachine,
        on_status: Callable[[RaftStatus], None],
    ) -> None:
        self._config = config
        self._log = log
        self._counts = counts
        self._machine = machine
        self._on_status = on_status
        self.status = RaftStatus(members=config.members)
        self._inbox: Inbox[_Submission] = Inbox()
        self._pending: dict[int, _Submission] = {}
        """The submissions that the member is working on, by request ID."""
        self._request_ids = itertools.count(1)
        self._next_events: list[events.RaftEvent] = []
        has_member_source = config.members_file is not None or config.address_server is not None
        self._desired_members = events.SetMembers(config.members) if has_member_source else None
        """The latest desired configuration, which a restarted member needs again."""
        self._stopping = threading.Event()
        self._has_ended = False
        self._failures = 0
        self._thread: threading.Thread | None = None

    def start(self, listener: socket.socket, dial: Mapping[str, str], arrivals: ProbeArrivals) -> None:
        """Start the thread. The slow steps, deriving the key and loading the data, happen in it."""
        arguments = (listener, dial, arrivals)
        self._thread = threading.Thread(target=self._run, args=arguments, name="raft", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread and fail all pending requests."""
        self._stopping.set()
        self._inbox.wake()
        if self._thread is not None:
            self._thread.join()
        self._inbox.close()

    def submit(self, request: RaftRequest) -> Future[Response]:
        """Submit a request from any thread."""
        future: Future[Response] = Future()
        future.set_running_or_notify_cancel()
        is_client_request = isinstance(request, str | ReadRequest)
        if is_client_request and len(self._pending) >= self._config.limits.raft_waiting_max:
            message = f"{len(self._pending)} requests are already waiting for Raft; nothing was done"
            future.set_exception(NoLeader(message))
            return future
        self._inbox.put(_Submission(request, future))
        if self._has_ended:
            self._reject_submissions()
        return future

    def _run(self, listener: socket.socket, dial: Mapping[str, str], arrivals: ProbeArrivals) -> None:
        problem = "Raft has stopped on this node"
        try:
            with closing(Transport(self._config, listener, dial, arrivals, self._inbox)) as transport:
                while not self._stopping.is_set():
                    self._run_until_failure(transport)
        except Exception as error:  # noqa: BLE001 - waiting clients must get a result whatever went wrong
            self._log.write("error", "raft_failed", error=repr(error))
            problem = f"Raft has failed: {error!r}"
        self._publish(RaftStatus(members=self.status.members, problem=problem))
        self._fail_pending()
        self._has_ended = True
        self._reject_submissions()

    def _run_until_failure(self, transport: Transport) -> None:
        try:
            storage, stored = self._open_storage()
            with closing(storage):
                raft = self._create_member(stored)
                while not self._stopping.is_set():
                    self._step(raft, storage, transport)
        except UnreadableData:
            raise
        except Exception as error:  # noqa: BLE001 - a disk error or one bad message must not end Raft for good
            self._report_failure(error)
            self._fail_pending()
            self._wait_before_restart(transport)

    def _open_storage(self) -> tuple[Storage, PersistentState]:
        config = self._config
        if config.data_dir is None:
            return NoStorage(), PersistentState()
        files = OsFileSystem(sync=config.raft_sync)
        migrate(files, Path(config.data_dir), config.address, config.members)
        return open_data_directory(files, Path(config.data_dir), config.address)

    def _create_member(self, stored: PersistentState) -> Raft:
        config = self._config
        if self._failures > 0:
            self._machine.reset()
        self._next_events = [self._desired_members or Tick()]
        return Raft(
            config.address,
            stored,
            initial_members=() if config.raft_join else config.members,
            timings=config.timings.scaled(config.time_scale),
            limits=config.limits,
            uniform=random.Random().uniform,
            origin=secrets.token_hex(8),
        )

    def _step(self, raft: Raft, storage: Storage, transport: Transport) -> None:
        """Handle the events that are ready, and then wait for more."""
        ready, self._next_events = self._next_events, []
        is_disk_full = not storage.has_space(self._config.limits.raft_command_bytes_max)
        if is_disk_full != raft.state.is_disk_full:
            ready.insert(0, events.DiskSpaceChanged(is_disk_full))
        for event in ready:
            for effect in raft.handle(event, time.monotonic()):
                self._perform(effect, storage, transport)
        if raft.state.commit_index > self.status.commit_index:
            storage.save_commit_index(raft.state.commit_index)
        self._publish(_status_of(raft))
        if self._next_events:
            return

        deadline = raft.next_deadline()
        timeout_s = None if deadline is None else max(0.0, deadline - time.monotonic())
        self._next_events += transport.receive(timeout_s)
        self._next_events += self._take_submissions()
        if not self._next_events:
            self._next_events.append(Tick())

    def _take_submissions(self) -> Iterator[events.RaftEvent]:
        """Turn the inbox into events. All writes go into one event, so that they share one sync."""
        writes: list[tuple[int, str]] = []
        reads: list[int] = []
        for submission in self._inbox.take():
            request = submission.request
            if isinstance(request, events.SetMembers | events.SnapshotRequested):
                if isinstance(request, events.SetMembers):
                    self._desired_members = request
                submission.future.set_result(Response(success=True))
                yield request
                continue
            request_id = next(self._request_ids)
            self._pending[request_id] = submission
            match request:
                case str():
                    writes.append((request_id, request))
                case ReadRequest():
                    reads.append(request_id)
                case events.TransferLeadership():
                    yield replace(request, request_id=request_id)
        if writes or reads:
            yield events.ClientRequests(writes=tuple(writes), reads=tuple(reads))

    def _perform(self, effect: effects.RaftEffect, storage: Storage, transport: Transport) -> None:
        match effect:
            case effects.Send(target, message):
                transport.send(target, message)
            case effects.Apply(entry, respond):
                result = self._machine.apply(entry.command)
                if respond:
                    self._respond(entry.request_id, result)
            case effects.ServeRead(request_id):
                request = self._pending[request_id].request
                assert isinstance(request, ReadRequest)
                self._respond(request_id, self._machine.read(request))
            case effects.FailRequest(request_id, error):
                self._respond(request_id, error)
            case effects.TransferResult(request_id, reason):
                response = Response(success=reason is None, status=400, error_message=reason or "")
                self._respond(request_id, response)
            case effects.RestoreSnapshot(snapshot):
                self._machine.restore(snapshot.data)
            case effects.TakeSnapshot(metadata):
                self._take_snapshot(metadata, storage)
            case _:
                storage.save(effect)

    def _take_snapshot(self, metadata: Snapshot, storage: Storage) -> None:
        snapshot = replace(metadata, data=self._machine.save())
        try:
            storage.save(effects.SaveSnapshot(snapshot))
        except OSError as error:
            # The log is not compacted, so the member can go on with either the old or the new snapshot file.
            self._log.write("warning", "raft_snapshot_failed", error=repr(error))
        else:
            self._next_events.append(events.SnapshotSaved(snapshot))

    def _respond(self, request_id: int, result: RequestResult) -> None:
        future = self._pending.pop(request_id).future
        if isinstance(result, NodeError):
            self._counts.add("raft_requests", "definite" if result.definite else "indefinite")
        else:
            self._counts.add("raft_requests", "applied")
        if isinstance(result, Exception):
            future.set_exception(result)
        else:
            future.set_result(result)

    def _fail_pending(self) -> None:
        """Fail the requests of a member that has ended. Its writes may still be committed by the others."""
        problem = self.status.problem
        for request_id, submission in list(self._pending.items()):
            if isinstance(submission.request, str):
                self._respond(request_id, OutcomeUnknown(f"{problem}; it may or may not be done"))
            else:
                self._respond(request_id, NoLeader(problem))

    def _reject_submissions(self) -> None:
        """Fail the requests in the inbox while no member is running."""
        for request, future in self._inbox.take():
            if isinstance(request, events.SetMembers):
                self._desired_members = request
            self._counts.add("raft_requests", "definite")
            future.set_exception(NoLeader(f"{self.status.problem}; nothing was done"))

    def _wait_before_restart(self, transport: Transport) -> None:
        """Wait for the restart delay. Meanwhile, drop messages and reject requests."""
        deadline = time.monotonic() + _RESTART_DELAY_S
        while not self._stopping.is_set() and time.monotonic() < deadline:
            transport.receive(max(0.0, deadline - time.monotonic()))
            self._reject_submissions()

    def _report_failure(self, error: Exception) -> None:
        self._failures += 1
        if self._failures % _FAILURES_PER_LOG_LINE == 1:
            where = "".join(traceback.format_tb(error.__traceback__)[-2:])
            self._log.write("error", "raft_fault", error=repr(error), faults=self._failures, where=where)
        problem = f"Raft is restarting after an error: {error!r}"
        self._publish(RaftStatus(term=self.status.term, members=self.status.members, problem=problem))

    def _publish(self, status: RaftStatus) -> None:
        previous, self.status = self.status, status
        if (previous.role, previous.leader, previous.term) != (status.role, status.leader, status.term):
            self._log.write("info", "raft_leader", state=status.role, leader=status.leader, term=status.term)
        if previous.members != status.members:
            self._log.write("info", "raft_members", members=",".join(status.members))
        if previous != status:
            self._on_status(status)


def _status_of(raft: Raft) -> RaftStatus:
    state = raft.state
    return RaftStatus(
        role=state.role,
        leader=state.leader,
        term=state.term,
        members=state.members,
        commit_index=state.commit_index,
        applied_index=state.commit_index,
        last_index=state.log.last_index,
        problem="the disk has no room for a long record" if state.is_disk_full else "",
    )
