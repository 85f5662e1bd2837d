"""The data directories and the messages of earlier releases are still understood.

`released_data/log` and `released_data/snapshot` (which was compacted) come from early 0.5. To create such a
directory, start a node of that release with `python -m nodecore --config FILE --client-port 0 --raft-port 0
--address 127.0.0.1:8848 --data-dir DIR --time-scale 0.05`, where FILE sets `limits.raft_compact_entries` to
5000 or 16. Then send these requests, with `ephemeral=false`:

1. `POST /service` for db, other (group G, namespace N), empty and gone. `PUT` empty and `DELETE` gone.
2. `PUT /cluster` for A and B of db and DEFAULT of other with `healthChecker=NONE`, so that no node connects
   to their instances, and for C of db with HTTP, which gets no instance.
3. `POST /instance` for 127.0.0.1 to 127.0.0.3 with metadata to A and B, and for 127.0.0.9. `PUT` the second
   one with `enabled=false`, `DELETE` the last one, and `POST` one instance to other.
4. `PUT /operator/switches` with `pushEnabled=false`.

Kill the node with SIGKILL and copy the directory. Then restart the same release on the original, and save its
responses to the requests in `answers.json`.

The `three_members_*` directories belong to the second of three members, 127.0.0.1:9001 to 9003. Their service
db has no health checks, and one instance for each port from 1000 to 1029, whose metadata `n` counts up from
0. The zeros after the end of each journal were cut off. In `three_members_11c6a6d9_gap`, the member was
killed between saving the leader's snapshot and clearing its journal, and received the last writes after a
restart. A directory with a `members.json` has the addresses in that file, and comes from
`python -m tests.released.recorder`.
"""

import json
import os
import pickle
import shutil
from functools import partial
from pathlib import Path
from typing import Any, get_args

import msgspec
import pytest

from cutheal.nodecore.core.model.records import Instances
from cutheal.nodecore.core.raft import messages
from cutheal.nodecore.core.raft.persistent_state import LogEntry, Snapshot
from cutheal.nodecore.raft.file_system import OsFileSystem
from cutheal.nodecore.raft.machine import StateMachine
from cutheal.nodecore.raft.migration import migrate, unpickle
from cutheal.nodecore.raft.storage import open_data_directory
from cutheal.nodecore.runtime.logfmt import LogWriter
from tests.nodecore.runtime.node_process import NodeProcess, node_process
from tests.nodecore.runtime.raft_kills import killed_at_each_line
from tests.nodecore.runtime.raft_members import GROUP, GatedLists

pytestmark = pytest.mark.requirement("R3")

RELEASED_DATA = Path(__file__).parent / "released_data"
EXPECTED_RESPONSES: dict[str, Any] = json.loads((RELEASED_DATA / "answers.json").read_text())
SINGLE_ADDRESS = "127.0.0.1:8848"
"""The advertised address of the node that wrote `log` and `snapshot`. Nothing connects to it."""
SECOND = "127.0.0.1:9002"
THREE_MEMBERS = ("127.0.0.1:9001", SECOND, "127.0.0.1:9003")
FILES = OsFileSystem(sync=False)


def responses(node: NodeProcess) -> dict[str, Any]:
    by_path = {path: node.request("GET", f"/nacos/v1/ns{path}").json() for path in EXPECTED_RESPONSES}
    for response in by_path.values():
        response.pop("lastRefTime", None)  # This is the time of the response.
    return by_path


@pytest.mark.parametrize("name", ["log", "snapshot"])
def test_node_serves_the_data_of_the_first_release(tmp_path: Path, name: str) -> None:
    """It responds as the old node did, also after further writes and a kill."""
    data = shutil.copytree(RELEASED_DATA / name, tmp_path / "data")
    flags = ["--client-port", "0", "--raft-port", "0", "--address", SINGLE_ADDRESS, "--data-dir", str(data)]
    for start in range(2):
        with node_process(tmp_path, *flags, "--time-scale", "0.05") as node:
            node.await_state("a leader", lambda _: node.request("GET", "/cutheal/raft").json()["leader"])
            assert responses(node) == EXPECTED_RESPONSES
            for method in ("POST", "DELETE"):
                response = node.request(method, "/nacos/v1/ns/service", params={"serviceName": f"new{start}"})
                assert response.text == "ok"
            node.process.kill()


def stored_instances(path: Path) -> dict[int, str]:
    """Open the second member's directory, and return the metadata `n` of each instance by port."""
    group = {"address": SECOND, "members": THREE_MEMBERS}
    if (path / "members.json").exists():
        group = json.loads((path / "members.json").read_text())
    migrate(FILES, path, group["address"], ())
    directory, stored = open_data_directory(FILES, path, group["address"])
    directory.close()
    assert stored.snapshot.members == tuple(group["members"])
    machine, lists = StateMachine(LogWriter("s2", "info")), GatedLists()
    machine.add([lists])
    if stored.snapshot.data:
        machine.restore(stored.snapshot.data)
    for entry in stored.entries:
        if entry.index > stored.snapshot.last_index and GROUP in entry.command:
            machine.apply(entry.command)
    ((_, record),) = lists.machine.records()
    assert isinstance(record, Instances)
    return {instance.port: dict(instance.metadata)["n"] for instance in record.instances}


ALL_INSTANCES = {1000 + number: str(number) for number in range(30)}


@pytest.mark.parametrize("name", sorted(path.name for path in RELEASED_DATA.glob("three_members_*")))
def test_directory_of_a_released_member_opens_with_all_its_data(tmp_path: Path, name: str) -> None:
    path = shutil.copytree(RELEASED_DATA / name, tmp_path / "data")
    assert stored_instances(path) == ALL_INSTANCES
    assert stored_instances(path) == ALL_INSTANCES, "the first start has damaged the directory"


@pytest.mark.parametrize("release", ["cab698f", "13e696d"])
def test_interrupted_migration_is_completed_at_the_next_start(tmp_path: Path, release: str) -> None:
    original = shutil.copytree(RELEASED_DATA / f"three_members_{release}", tmp_path / "original")
    for path in killed_at_each_line(original, partial(migrate, FILES, address=SECOND, configured_members=())):
        assert stored_instances(path) == ALL_INSTANCES


def test_pickle_that_would_run_code_is_refused() -> None:
    with pytest.raises(pickle.UnpicklingError, match="system"):
        unpickle(pickle.dumps(os.system, protocol=2))


ENTRY = LogEntry(index=4, term=1, command="c", origin="o", request_id=7, members=("m",))
CHUNK = Snapshot(last_index=2, last_term=3, members=("m",), data=b"d")
WIRE_FORMAT_OF_11C6A6D9: list[tuple[messages.RaftMessage, list[object]]] = [
    (
        messages.AppendEntries(
            term=1, prev_log_index=3, prev_log_term=2, entries=(ENTRY,), leader_commit=5, read_round=6
        ),
        ["Append", 1, 3, 2, [[4, 1, "c", "o", 7, ["m"]]], 5, 6],
    ),
    (
        messages.AppendEntriesResponse(term=1, index=2, success=True, read_round=3),
        ["Appended", 1, 2, True, 3],
    ),
    (messages.CommitNotice(term=1, leader_commit=2), ["Committed", 1, 2]),
    (
        messages.InstallSnapshot(term=1, chunk=CHUNK, offset=4, total_bytes=5),
        ["SnapshotPart", 1, {"index": 2, "term": 3, "members": ["m"], "state": b"d"}, 4, 5],
    ),
    (
        messages.InstallSnapshotResponse(term=1, last_index=2, chunk_end=3, received_bytes=4, total_bytes=5),
        ["PartTaken", 1, 2, 3, 4, 5],
    ),
    (
        messages.RequestVote(
            term=1, last_log_index=2, last_log_term=3, pre_vote=True, leadership_transfer=False
        ),
        ["AskVote", 1, 2, 3, True, False],
    ),
    (messages.VoteGranted(term=2, pre_vote=True), ["Vote", 2, True]),
    (messages.StaleTerm(term=1), ["Outdated", 1]),
    (messages.TimeoutNow(term=1), ["StandNow", 1]),
    (
        messages.Propose(term=1, origin="o", sequence=2, commands=((3, "c"),)),
        ["Propose", 1, "o", 2, [[3, "c"]]],
    ),
    (messages.ProposalRejected(origin="o", sequence=2, disk_full=True), ["NotTaken", "o", 2, True]),
    (messages.ReadIndex(term=1, origin="o", request_id=2), ["AskIndex", 1, "o", 2]),
    (messages.ReadIndexResponse(origin="o", request_id=1, read_index=2), ["TellIndex", "o", 1, 2]),
]


def test_every_message_has_its_released_wire_format() -> None:
    assert {type(message) for message, _ in WIRE_FORMAT_OF_11C6A6D9} == set(get_args(messages.RaftMessage))
    for message, released in WIRE_FORMAT_OF_11C6A6D9:
        assert msgspec.msgpack.encode(message) == msgspec.msgpack.encode(released)
