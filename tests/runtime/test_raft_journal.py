"""Killed anywhere, a member's folder keeps what was promised: by a kill at every line that is executed."""

import gc
import json
import os
import pickle
import shutil
import sys
import warnings
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from cutheal.harness.processes import kernel
from cutheal.nodecore.core.raft.messages import (
    Discard,
    KeepEntries,
    KeepPromises,
    KeepSnapshot,
    KeptState,
    LogEntry,
    Promises,
    Snapshot,
)
from cutheal.nodecore.raft import released, storage
from cutheal.nodecore.raft.machine import StateMachine
from cutheal.nodecore.raft.released import bring_up_to_date, unpickled
from cutheal.nodecore.raft.storage import Folder, KeptFile, NotOurs, Unreadable
from cutheal.nodecore.runtime.logs import LogWriter
from tests.runtime.node_process import NodeProcess, node_process
from tests.runtime.raft_members import GROUP, GatedLists

OWN = "127.0.0.1:1"
ENTRIES = tuple(LogEntry(index, 1, f"command {index}") for index in range(1, 6))
PROMISES = Promises(7, "127.0.0.1:2")
SNAPSHOT = Snapshot(4, 1, (OWN,), b"state")


class Killed(BaseException):
    """Stands for SIGKILL: nothing after it is executed, what was written stays."""


@pytest.fixture(autouse=True)
def who_is_killed_ends_nothing(tmp_path: Path) -> Iterator[None]:
    yield
    gc.collect()
    for number, opened in kernel.descriptors(os.getpid()):  # the kernel would have closed them
        if opened.startswith(str(tmp_path)):
            os.close(number)


def opened(path: Path, *, is_synced: bool = False) -> Folder:
    """Who is killed loses nothing that the disk does not have yet."""
    return Folder(path, OWN, is_synced=is_synced)


def kept(path: Path) -> KeptState:
    folder = opened(path)
    found = folder.read()
    folder.close()
    return found


def killed_at(line: int, act: Callable[[], object]) -> bool:
    """Run `act`, and end it at its line of that number; tell whether there was such a line."""
    left = line

    def trace(frame: FrameType, event: str, _argument: object) -> Any:
        nonlocal left
        if frame.f_code.co_filename not in (storage.__file__, released.__file__):
            return None
        if event == "line":
            left -= 1
            if left < 0:
                raise Killed
        return trace

    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)  # who is killed closes nothing
        sys.settrace(trace)
        try:
            act()
        except Killed:
            return True
        finally:
            sys.settrace(None)
    assert left >= 0, "something caught the kill"
    return False


@pytest.fixture
def written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with promises and five entries; little is in reserve, for it is copied a thousand times."""
    for name in ("SPARE_BYTES", "_GROWTH_BYTES"):
        monkeypatch.setattr(f"cutheal.nodecore.raft.storage.{name}", 8192)
    folder = opened(tmp_path / "written")
    folder.keep(KeepPromises(PROMISES))
    folder.keep(KeepEntries(0, ENTRIES))
    folder.close()
    return tmp_path / "written"


def kills(before: Path, act: Callable[[Path], object]) -> Iterator[Path]:
    """The folder as it is after a kill at each line of `act`, one after another."""
    line = 0
    while True:
        path = shutil.copytree(before, before.with_name(f"line {line}"))
        if not killed_at(line, lambda: act(path)):  # noqa: B023  called before the next turn
            break
        yield path
        line += 1
    assert line > 10, "nothing was traced"


def keeping(*effects: Any) -> Callable[[Path], None]:
    def act(path: Path) -> None:
        folder = opened(path)
        for effect in effects:
            folder.keep(effect)
        folder.close()

    return act


@pytest.mark.requirement("R3")
def test_compaction_loses_nothing_wherever_it_is_killed(written: Path) -> None:
    """Whatever the snapshot does not hold is in the journal."""
    for path in kills(written, keeping(KeepSnapshot(SNAPSHOT), Discard(3))):
        found = kept(path)
        assert found.promises == PROMISES
        assert found.snapshot in (Snapshot(), SNAPSHOT)
        assert found.entries in ((ENTRIES, ENTRIES[3:]) if found.snapshot.index else (ENTRIES,))


@pytest.mark.requirement("R3")
def test_an_append_is_there_whole_or_not_at_all(written: Path) -> None:
    """Nothing that was there before is touched, also when the file has to grow."""
    long = LogEntry(6, 2, "x" * 5000)
    for path in kills(written, keeping(KeepEntries(5, (long,)))):
        assert kept(path).entries in (ENTRIES, (*ENTRIES, long))


@pytest.mark.requirement("R3")
def test_what_gives_way_does_so_before_what_comes_in_its_place(written: Path) -> None:
    """Though that is as long; nothing that was removed comes back behind it."""
    other = LogEntry(4, 2, ENTRIES[3].command)
    for path in kills(written, keeping(KeepEntries(3, (other,)))):
        assert kept(path).entries in (ENTRIES, ENTRIES[:3], (*ENTRIES[:3], other))


@pytest.mark.requirement("R3")
def test_a_vote_is_remembered_or_was_never_given(written: Path) -> None:
    later = Promises(8, "127.0.0.1:3")
    for path in kills(written, keeping(KeepPromises(later))):
        assert kept(path).promises in (PROMISES, later)


def test_a_folder_that_was_never_finished_is_begun_again(tmp_path: Path) -> None:
    """A node killed in its first moment starts."""
    (tmp_path / "empty").mkdir()
    for path in kills(tmp_path / "empty", keeping()):
        assert kept(path) == KeptState()


@pytest.mark.parametrize("entry", range(len(ENTRIES)))
def test_an_entry_that_rotted_is_no_end_of_the_log(written: Path, entry: int) -> None:
    """Whoever took it for one would forget what he acknowledged, the last entry too."""
    path = written / "raft.journal"
    held = bytearray(path.read_bytes())
    held[held.index(ENTRIES[entry].command.encode())] ^= 1
    path.write_bytes(held)
    with pytest.raises(Unreadable, match="journal"):
        opened(written)


def test_what_was_being_written_when_the_power_failed_is_left_out(written: Path) -> None:
    path = written / "raft.journal"
    before = path.read_bytes()
    keeping(KeepEntries(5, (LogEntry(6, 1, "torn"),)))(written)
    after = path.read_bytes()
    torn = after.index(b"torn") + 2
    path.write_bytes(before[: torn - 20] + after[torn - 20 : torn] + before[torn:])
    assert kept(written).entries == ENTRIES


@pytest.mark.requirement("R3")
def test_the_disk_has_what_is_kept_before_anybody_hears_of_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And its name, where that is new; how far the log is committed may be lost with the power."""
    synced: list[str] = []
    monkeypatch.setattr(os, "fdatasync", lambda _: synced.append("data"), raising=False)
    monkeypatch.setattr(os, "fsync", lambda _: synced.append("name"))
    file, folder = KeptFile(tmp_path / "kept"), opened(tmp_path / "folder", is_synced=True)
    for act, expected in (
        (lambda: file.keep("first"), ["data", "name"]),
        (lambda: file.keep("again"), ["data"]),
        (lambda: file.keep("long" * 200), ["data", "name"]),
        (lambda: folder.keep(KeepEntries(0, ENTRIES)), ["data"]),
        (lambda: folder.keep(KeepEntries(3, ENTRIES[3:])), ["data", "data"]),
        (lambda: folder.keep(KeepPromises(PROMISES)), ["data", "name"]),
        (lambda: folder.keep(KeepPromises(PROMISES)), ["data"]),
        (lambda: folder.keep(KeepSnapshot(SNAPSHOT)), ["data", "name"]),
        (lambda: folder.committed(3), []),
    ):
        synced.clear()
        act()
        assert synced == expected
    assert file.kept() == "long" * 200
    folder.close()
    assert kept(tmp_path / "folder") == KeptState(
        promises=PROMISES, snapshot=SNAPSHOT, entries=ENTRIES, commit_index=3
    )


def test_a_folder_belongs_to_one_member(written: Path) -> None:
    """With the log and the votes of another it would speak for two."""
    with pytest.raises(NotOurs, match=OWN):
        Folder(written, "127.0.0.1:9", is_synced=False)


# Data folders of earlier releases open whole. `log` and `snapshot`, which was compacted, are of 181a878.
#
# To make such a folder, start a node of that release with `python -m nodecore --config FILE --client-port 0
# --raft-port 0 --address 127.0.0.1:8848 --data-dir FOLDER --time-scale 0.05`, where FILE says
# `limits.raft_compact_entries`, 5000 or 16. Then, with `ephemeral=false`:
#
# 1. `POST /service` db, other (group G, namespace N), empty and gone; `PUT` empty, `DELETE` gone.
# 2. `PUT /cluster` A and B of db and DEFAULT of other with `healthChecker=NONE`, so that no node ever
#    connects to their instances; C of db with HTTP, and no instance in it.
# 3. `POST /instance` 127.0.0.1 to 127.0.0.3 with metadata to A and B, and 127.0.0.9; `PUT` the second with
#    `enabled=false`, `DELETE` the last; `POST` one to other.
# 4. `PUT /operator/switches` `pushEnabled=false`.
#
# End it by kill -9, copy the folder, start the same release again on the original, and save what it answers
# to the requests in `answers.json`.
#
# `three_members_*` are the folders of the second of three members, 127.0.0.1:9001 to 9003, of later releases,
# with a secret; one was compacted. In db, where nobody checks, they have an instance at each port from 1000
# to 1029, whose metadata `n` count up from 0. Zeros behind the end of the journals were cut off.

FOLDER = Path(__file__).parent / "released_data"
ANSWERS: dict[str, Any] = json.loads((FOLDER / "answers.json").read_text())
ADDRESS = "127.0.0.1:8848"
"""That of the old node; nobody dials it."""
CHANGES = "lastRefTime"
"""The moment of an answer."""
SECOND = "127.0.0.1:9002"
THREE = ("127.0.0.1:9001", SECOND, "127.0.0.1:9003")


def answers(node: NodeProcess) -> dict[str, Any]:
    found = {path: node.ask("GET", f"/nacos/v1/ns{path}").json() for path in ANSWERS}
    for answer in found.values():
        answer.pop(CHANGES, None)
    return found


@pytest.mark.requirement("R3")
@pytest.mark.parametrize("kind", ["log", "snapshot"])
def test_a_released_nodes_folder_opens_whole(tmp_path: Path, kind: str) -> None:
    """Every answer is what the old node gave; also after one more write and a kill -9."""
    data = shutil.copytree(FOLDER / kind, tmp_path / "data")
    flags = ["--client-port", "0", "--raft-port", "0", "--address", ADDRESS, "--data-dir", str(data)]
    for visit in range(2):
        with node_process(tmp_path, *flags, "--time-scale", "0.05") as node:
            node.await_state("a leader", lambda _: node.ask("GET", "/cutheal/raft").json()["leader"])
            assert answers(node) == ANSWERS
            created = node.ask("POST", "/nacos/v1/ns/service", params={"serviceName": f"new{visit}"})
            assert created.text == "ok"
            deleted = node.ask("DELETE", "/nacos/v1/ns/service", params={"serviceName": f"new{visit}"})
            assert deleted.text == "ok"
            node.process.kill()


def ports_in(path: Path) -> dict[int, str]:
    """What a member of three has on its disk, by port."""
    bring_up_to_date(path, SECOND, (), is_synced=False)
    folder = Folder(path, SECOND, is_synced=False)
    found = folder.read()
    folder.close()
    assert found.snapshot.members == THREE
    machine, lists = StateMachine(LogWriter("s2", "info")), GatedLists()
    machine.add([lists])
    machine.restore(found.snapshot.state)
    for entry in found.entries:
        if entry.index > found.snapshot.index and GROUP in entry.command:
            machine.apply(entry.command)
    records = [record for _, record in lists.machine.records()]
    return {entry.port: dict(entry.metadata)["n"] for record in records for entry in record.instances}  # type: ignore[union-attr]


@pytest.mark.requirement("R3")
@pytest.mark.parametrize("release", ["cab698f", "13e696d"])
def test_the_folder_of_one_of_three_members_opens_whole_wherever_that_is_killed(
    tmp_path: Path, release: str
) -> None:
    """What was begun is finished at the next start."""
    before = shutil.copytree(FOLDER / f"three_members_{release}", tmp_path / "before")
    act = partial(bring_up_to_date, own=SECOND, listed=(), is_synced=False)
    for line, path in enumerate(kills(before, act)):
        if line % 50 == 0:
            assert ports_in(path) == {1000 + number: str(number) for number in range(30)}
        shutil.rmtree(path)


def test_a_pickle_that_names_anything_else_is_refused() -> None:
    """Whoever can write into a folder must not run code."""
    with pytest.raises(pickle.UnpicklingError, match="system"):
        unpickled(pickle.dumps(os.system, protocol=2))
