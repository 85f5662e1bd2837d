"""Raft through the `CPProtocol` interface: acknowledgments, failures, and operator commands."""

import errno
import io
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.consistency.protocol import LEADER, MEMBERS, TERM, ReadRequest
from cutheal.nodecore.errors import BadRequest, NodeError, NoLeader, OutcomeUnknown
from cutheal.nodecore.raft.machine import StateMachine, encode_command
from cutheal.nodecore.runtime.logfmt import LogWriter
from tests.nodecore.runtime.raft_members import (
    GROUP,
    TIMEOUT_S,
    Member,
    joining,
    key_of,
    leader_of,
    members,
    put,
    start,
)


def stop(member: Member) -> None:
    member.protocol.shutdown()


@pytest.mark.requirement("R2", "R3")
def test_write_to_any_member_is_visible_to_reads_on_all_members() -> None:
    with members(3) as group:
        leader_of(group)
        for number, writer in enumerate(group):
            writer.put("k", number)
            assert [reader.get("k") for reader in group] == [number] * 3
        group[0].remove("k")
        assert [reader.get("k") for reader in group] == [None] * 3
        assert group[0].counts.snapshot("raft_requests")["applied",] >= 2


@pytest.mark.requirement("R5")
def test_metadata_reports_the_members_and_notifies_of_a_new_term() -> None:
    with members(3) as group:
        first = leader_of(group)
        follower = next(member for member in group if member is not first)
        metadata = follower.protocol.protocol_metadata()
        addresses = tuple(member.config.address for member in group)
        assert metadata.get(GROUP, MEMBERS) == addresses
        wait_for(
            "a leader", lambda: metadata.get(GROUP, LEADER), lambda leader: leader in addresses, TIMEOUT_S
        )
        notified_terms: list[object] = []
        metadata.subscribe(GROUP, TERM, lambda _group, _key, term: notified_terms.append(term))
        stop(first)
        second = leader_of([member for member in group if member is not first])
        assert second.config.address != first.config.address
        wait_for("a later term", lambda: list(notified_terms), lambda terms: len(terms) > 1, TIMEOUT_S)
        assert notified_terms == sorted(set(notified_terms), key=notified_terms.index)
        assert f"leader={second.config.address}" in follower.log.getvalue()


@pytest.mark.requirement("R3")
def test_requests_fail_without_a_majority() -> None:
    """A write is indeterminate until the leader steps down. After that, failures are definite."""
    with members(3) as group:
        leader = leader_of(group)
        leader.put("k", 1)
        for other in group:
            if other is not leader:
                stop(other)
        with pytest.raises((OutcomeUnknown, NoLeader)):
            leader.try_to_put("k", 2)
        wait_for("the leader to step down", leader.leads, lambda leads: not leads, TIMEOUT_S)
        for attempt in (lambda: leader.try_to_put("k", 3), lambda: leader.try_to_get("k")):
            with pytest.raises(NoLeader) as refused:
                attempt()
            assert refused.value.definite is True
        assert leader.try_to_get("k", "stale") == 1
        assert leader.counts.snapshot("raft_requests")["definite",] >= 2


def test_invalid_requests_are_refused_before_they_reach_the_log() -> None:
    """These are an unknown group, an oversized record, an unknown consistency, and a stopped member."""
    with members(1) as (alone,):
        leader_of([alone])
        for request in (replace(put("k", 1), group="x"), put("k" * 300_000, 1)):
            with pytest.raises(BadRequest):
                alone.protocol.write(request)
        with pytest.raises(BadRequest):
            alone.try_to_get("k", "eventual")
        stop(alone)
        stopped = alone.protocol.execute({"command": "members"})
        assert (stopped.success, stopped.status) == (False, 503)


def test_shutdown_fails_pending_requests() -> None:
    with members(2) as (left, right):
        leader_of([left, right])
        stop(right)
        waiting = [left.protocol.write_async(put("k", 1))]
        waiting.append(left.protocol.get_data_async(ReadRequest(group=GROUP, key=key_of("k"))))
        stop(left)
        for future in waiting:
            assert isinstance(future.exception(TIMEOUT_S), NodeError)
        with pytest.raises(NoLeader):
            left.try_to_put("k", 1)
        assert [thread.name for thread in threading.enumerate() if thread.name == "raft"] == []


def test_corrupt_snapshot_stops_raft_and_is_named_in_the_status(tmp_path: Path) -> None:
    snapshot = tmp_path / "s1" / "raft.snapshot"
    with members(1, tmp_path) as (alone,):
        leader_of([alone])
        alone.put("k", 1)
        assert alone.protocol.execute({"command": "doSnapshot"}).success
        wait_for("the snapshot", snapshot.exists, bool, TIMEOUT_S)
        stop(alone)
        snapshot.write_bytes(b"no snapshot")
        restarted = start(alone.config)
        problem = wait_for("a problem", lambda: restarted.protocol.status().problem, bool, TIMEOUT_S)
        assert str(snapshot) in problem
        with pytest.raises(NoLeader):
            restarted.try_to_put("k", 2)
        stop(restarted)
        assert "event=raft_failed" in restarted.log.getvalue()


def test_snapshot_that_cannot_be_written_does_not_interrupt_the_member(tmp_path: Path) -> None:
    with members(1, tmp_path) as (alone,):
        alone.put("k", 1)
        term = alone.protocol.status().term
        (tmp_path / "s1" / "raft.snapshot.new").mkdir()
        assert alone.protocol.execute({"command": "doSnapshot"}).success
        assert alone.try_to_put("k", 2).success
        assert alone.protocol.status().term == term
        assert "event=raft_snapshot_failed" in alone.log.getvalue()


def test_leader_transfers_its_leadership_to_the_requested_member() -> None:
    with members(3) as group:

        def transfer() -> Member | None:
            leader = leader_of(group)
            target = next(member for member in group if member is not leader)
            command = {"command": "transferLeader", "value": target.config.address}
            succeeded = leader.protocol.execute(command).success
            wait_for(
                "the leader to step down", leader.leads, lambda leads: not (leads and succeeded), TIMEOUT_S
            )
            return target if succeeded and leader_of(group) is target else None

        # On a loaded machine, an ordinary election can interfere with a single attempt.
        assert wait_for("a completed transfer", transfer, bool, TIMEOUT_S)


def test_transfer_is_refused_by_followers_and_for_unknown_targets() -> None:
    with members(3) as group:
        command = {"command": "transferLeader", "value": "127.0.0.1:1"}
        wait_for(
            "the refusals of a leader and of a follower",
            lambda: [member.protocol.execute(command).error_message for member in group],
            lambda errors: (
                any("cannot take over" in error for error in errors)
                and any("only the leader can" in error for error in errors)
            ),
            TIMEOUT_S,
        )


@contextmanager
def failing_syncs(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    def fail(_descriptor: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", fail, raising=False)
        yield


def test_member_refuses_requests_while_its_syncs_fail_and_then_recovers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with members(1, tmp_path) as (alone,):
        alone.put("k", 1)
        with failing_syncs(monkeypatch):
            with pytest.raises(OutcomeUnknown):
                alone.try_to_put("other", 2)
            status = alone.protocol.status()
            assert (status.leader, os.strerror(errno.EIO) in status.problem) == (None, True)
            with pytest.raises(NoLeader):
                alone.try_to_put("k", 3)
        assert alone.get("k") == 1
        wait_for("a healthy status", alone.protocol.status, lambda status: not status.problem, TIMEOUT_S)


def test_desired_members_survive_a_restart_after_a_disk_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Reservations() as ports, members(1, tmp_path) as group:
        (first,) = group
        first.put("k", 1)
        new_address, (listen_address,) = "127.0.0.1:10002", ports.reserve(1)
        first.protocol.dial({new_address: listen_address})
        with failing_syncs(monkeypatch):
            first.protocol.member_change([first.config.address, new_address])
            with pytest.raises(OutcomeUnknown):
                first.try_to_put("k", 2)
        group.append(joining(group, listen_address))
        wait_for(
            "the new member", lambda: first.protocol.status().members, lambda seen: len(seen) == 2, TIMEOUT_S
        )


@pytest.mark.parametrize(
    "command",
    ["{", "{}", "[]", encode_command(put("k", 80)).replace('"port":80', '"port":[]')],
    ids=["no-json", "no-fields", "no-object", "bad-record"],
)
def test_unreadable_committed_command_is_logged_and_skipped(command: str) -> None:
    """An exception would stop every member at this entry, and again after each restart."""
    log = io.StringIO()
    StateMachine(LogWriter("s1", "error", log)).apply(command)
    assert "event=raft_command_unreadable" in log.getvalue()
