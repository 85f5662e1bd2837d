"""Measures how long the simulation needs to find mistakes that are planted into Raft's real code.

For each mistake, `python -m tests.nodecore.simulation.mistakes` runs the ordinary random schedules from seed
0 until one violates a property. No schedule is written for a particular mistake.
"""

import argparse
import sys
import time
from collections.abc import Iterable, Sequence
from itertools import count

from cutheal.nodecore.core.raft import member
from cutheal.nodecore.core.raft.client_requests import PendingRequests
from cutheal.nodecore.core.raft.election import Election
from cutheal.nodecore.core.raft.follower import Follower
from cutheal.nodecore.core.raft.leader import Leader
from cutheal.nodecore.core.raft.member import Raft
from cutheal.nodecore.core.raft.member_state import MemberState
from cutheal.nodecore.core.raft.membership import MembershipChanger
from cutheal.nodecore.core.raft.proposals import ProposalHandler
from cutheal.nodecore.core.raft.reads import ReadIndexQueue
from cutheal.nodecore.core.raft.transfer import LeadershipTransfer
from cutheal.nodecore.raft import storage
from cutheal.nodecore.raft.journal_file import Journal
from cutheal.nodecore.raft.transport import Transport
from tests.nodecore.simulation.raft.planting import Edit, planted
from tests.nodecore.simulation.raft.run import run_raft_schedule
from tests.nodecore.simulation.raft.schedule import generate_raft_schedule


class Mistake:
    """Edits that break Raft, and the seed of a schedule that detects them, for the test suite."""

    def __init__(self, *edits: Edit, seed: int) -> None:
        self.edits = edits
        self.seed = seed


RELEASED_BUGS = {
    "obsolete entries stay in the journal after a snapshot": Mistake(
        Edit(
            storage._recover_entries,
            "entries = _entries_in_snapshot(stored, snapshot) + _entries_after_snapshot(stored, snapshot)",
            "is_next = bool(stored) and stored[0].index == snapshot.last_index + 1\n"
            "    return stored if is_next or _entries_in_snapshot(stored, snapshot) else []",
        ),
        seed=27,
    ),
    "the journal is only synced again after a failed sync": Mistake(
        Edit(Journal.__init__, "self._file.write_at(0, contents.data + _END_MARKER)", "pass"), seed=2
    ),
    "the term file is not written again after a failed sync": Mistake(
        Edit(storage.open_data_directory, "if hard_state != HardState():", "if False:"), seed=7
    ),
    "recovery does not sync the directory": Mistake(
        Edit(storage.open_data_directory, "files.sync_directory(path)", "pass"), seed=2
    ),
    "writes postpone the quorum check": Mistake(
        Edit(
            Leader.has_lost_quorum,
            "if now < self._quorum_expires_at:",
            "if now < (self.replicator.heartbeat_at or now):",
        ),
        seed=0,
    ),
    "writes postpone the resignation of a removed leader": Mistake(
        Edit(
            Leader.advance,
            "has_new_learner = self._membership.advance(now)",
            "is_idle = now >= (self.replicator.heartbeat_at or now)\n"
            "        self.transfer._next_automatic_attempt_at = now if is_idle else now + 1\n"
            "        has_new_learner = self._membership.advance(now)",
        ),
        seed=14,
    ),
    "a transfer is refused if the target lags": Mistake(
        Edit(
            LeadershipTransfer.on_request,
            "target not in state.members:",
            "target not in state.members or "
            "self._leader_state.progress[target].match_index < state.log.last_index:",
        ),
        seed=0,
    ),
    "the leader accepts writes during a transfer": Mistake(
        Edit(Raft._receive_with_term, " and not self._leader.transfer.is_active", ""), seed=0
    ),
    "a member whose removal is uncommitted does not campaign": Mistake(
        Edit(Election._may_campaign, " or not state.is_configuration_committed", ""), seed=998
    ),
    "PreVote is refused by address": Mistake(
        Edit(
            Election.on_request_vote,
            "if candidate_log < own_log:",
            "is_rival = request.pre_vote and self._is_pre_vote and state.role is RaftRole.CANDIDATE\n"
            "        if candidate_log < own_log or "
            "(is_rival and candidate_log == own_log and candidate > state.address):",
        ),
        seed=231,
    ),
    "a member is removed before its replacement is added": Mistake(
        Edit(MembershipChanger.advance, "elif len(state.members) > len(desired):", "else:"), seed=27
    ),
    "silent connections are never closed": Mistake(
        Edit(
            Transport._close_unidentified,
            "while self._unidentified:",
            "self._unidentified.clear()\n        while False:",
        ),
        seed=2,
    ),
    "the number of silent connections is unlimited": Mistake(
        Edit(Transport._close_unidentified, "<= MAX_UNIDENTIFIED_CONNECTIONS", "> 0"), seed=2
    ),
    "a write that timed out gets a second response": Mistake(
        Edit(
            PendingRequests.complete,
            "self._requests.pop(entry.request_id, None) is not None",
            "bool(self._requests.pop(entry.request_id, True))",
        ),
        seed=0,
    ),
    "snapshot chunks of two leaders are combined": Mistake(
        Edit(
            Raft._update_role,
            "self._follower = Follower(state, self._applier)",
            "self._follower.term, self._follower._match_index = state.term, 0",
        ),
        seed=2,
    ),
}
"""The bugs of release 0.7, each planted by taking its fix out again."""

CLASSIC_MISTAKES = {
    "a vote is not stored": Mistake(
        Edit(
            Raft.handle,
            "SaveHardState(state.hard_state)",
            "SaveHardState(type(state.hard_state)(state.term))",
        ),
        seed=0,
    ),
    "a term is not stored": Mistake(
        Edit(Raft.handle, "!= old_hard_state:", "!= old_hard_state and state.hard_state.voted_for:"), seed=0
    ),
    "a member votes twice in one term": Mistake(
        Edit(
            Election.on_request_vote, "if state.hard_state.voted_for not in (None, candidate):", "if False:"
        ),
        seed=2,
    ),
    "a candidate with an older log gets a vote": Mistake(
        Edit(Election.on_request_vote, "if candidate_log < own_log:", "if False:"), seed=0
    ),
    "half of the members count as a majority": Mistake(
        Edit(MemberState.is_majority, "> len(members)", ">= len(members)"), seed=0
    ),
    "an entry of an earlier term is committed by counting": Mistake(
        Edit(Leader._advance_commit_index, "if state.log.term_at(index) == state.term:", "if True:"), seed=181
    ),
    "the previous entry's term is not compared": Mistake(
        Edit(
            Follower.on_append_entries,
            "if not log.matches(request.prev_log_index, request.prev_log_term):",
            "if request.prev_log_index > log.last_index:",
        ),
        seed=3,
    ),
    "a delayed AppendEntries truncates the log": Mistake(
        Edit(Follower.on_append_entries, "log.matches(entry.index, entry.term)", "False"), seed=0
    ),
    "a follower commits entries that it has not matched": Mistake(
        Edit(Follower.on_leader_commit, "self._match_index", "self._state.log.last_index"), seed=0
    ),
    "a follower responds before it has stored the entries": Mistake(
        Edit(member._in_safe_order, " and isinstance(effect.message, messages.AppendEntries)", ""), seed=0
    ),
    "a snapshot replaces a newer log": Mistake(
        Edit(
            Follower.on_install_snapshot,
            "if self._state.log.matches(chunk.last_index, chunk.last_term):",
            "if False:",
        ),
        seed=4,
    ),
    "a deposed leader serves reads": Mistake(
        Edit(ReadIndexQueue._respond_to_confirmed, " and self._unconfirmed[0].round <= confirmed_round", ""),
        seed=126,
    ),
    "a new leader serves reads before its first commit": Mistake(
        Edit(ReadIndexQueue.on_read_index, "self._leader_state.first_index", "0"), seed=5
    ),
    "a read is served before its index is applied": Mistake(
        Edit(PendingRequests.respond, "if read_index <= state.commit_index:", "if True:"), seed=0
    ),
    "a duplicate proposal is appended": Mistake(
        Edit(ProposalHandler.on_propose, " or not is_new", ""), seed=0
    ),
    "a restarted leader rejects a proposal that it had accepted": Mistake(
        Edit(ProposalHandler.on_propose, "proposal.term != self._led_term or ", ""), seed=41
    ),
    "two membership changes overlap": Mistake(
        Edit(MembershipChanger.advance, "not state.is_configuration_committed or ", ""), seed=45
    ),
    "the journal is truncated without a sync": Mistake(
        Edit(Journal._truncate, "self._file.sync()", "pass"), seed=24
    ),
}

MISTAKES = RELEASED_BUGS | CLASSIC_MISTAKES


def find(mistake: Mistake, seeds: Iterable[int], cpu_budget_s: float) -> tuple[int, str] | None:
    """Return the first seed that detects a mistake and its violation, or None if the budget runs out."""
    deadline = time.process_time() + cpu_budget_s
    with planted(*mistake.edits):
        for seed in seeds:
            violation = run_raft_schedule(generate_raft_schedule(seed)).violation
            if violation is not None:
                return seed, violation
            if time.process_time() > deadline:
                break
    return None


def main(arguments: Sequence[str]) -> int:
    """Search for each mistake. Return 1 if any of them is not found."""
    parser = argparse.ArgumentParser(prog="python -m tests.nodecore.simulation.mistakes", description=__doc__)
    parser.add_argument("words", nargs="*", help="plant only the mistakes whose names contain one of these")
    parser.add_argument("--seconds", type=float, default=900.0, help="CPU budget per mistake (default: 900)")
    options = parser.parse_args(arguments)
    exit_code = 0
    for name, mistake in MISTAKES.items():
        if options.words and not any(word in name for word in options.words):
            continue
        started_at = time.process_time()
        found = find(mistake, count(), options.seconds)
        result = "NOT FOUND" if found is None else f"seed {found[0]}: {found[1]}"
        print(f"{time.process_time() - started_at:5.1f} CPU s | {name} | {result}", flush=True)
        if found is None:
            exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
