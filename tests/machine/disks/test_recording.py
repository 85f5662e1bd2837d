"""Each instant of a recording has the files that the disk really had, or that a power loss really leaves."""

import json
import os
from contextlib import contextmanager
from itertools import count

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.disks.ext4 import COMMIT_S, WRITE_BACK_S
from cutheal.harness.machine.disks.power_states import NAMED_STATES
from cutheal.harness.machine.disks.recording.control import (
    SPACING,
    RecordingControl,
    RecordingLimits,
    Spacing,
)
from cutheal.harness.machine.disks.recording.file_trees import remove_contents, stored_bytes
from cutheal.harness.machine.disks.recording.steps import Action
from tests.machine.disks.machine import start_machine
from tests.machine.disks.random_operations import describe_tree

pytestmark = pytest.mark.takes_long

SLOTS = st.integers(0, 1)
PATHS = st.sampled_from(["a", "b", "c", "d", "d/a"])
OFFSETS = st.sampled_from([0, 0, 1, 4095, 4096, 5000, 8192, 40_000])
SIZES = st.sampled_from([1, 100, 4096, 9000])
OPEN_FLAGS = st.sampled_from([os.O_CREAT, os.O_CREAT | os.O_TRUNC, os.O_CREAT | os.O_DSYNC])
KEEP_SIZE, PUNCH_HOLE = 1, 3


def call(name, *arguments):
    return st.tuples(st.just(name), *arguments)


FREQUENT = st.one_of(
    call("write", SLOTS, OFFSETS, SIZES, st.integers(0, 255)),
    call("open", SLOTS, PATHS, OPEN_FLAGS),
    call("rename", PATHS, PATHS),
    st.tuples(st.sampled_from(["fsync", "fdatasync"]), SLOTS),
)
RARE = st.one_of(
    call("open", SLOTS, st.just("."), st.just(getattr(os, "O_TMPFILE", 0))),
    call("truncate", SLOTS, OFFSETS),
    call("allocate", SLOTS, st.sampled_from([0, KEEP_SIZE, PUNCH_HOLE]), OFFSETS, SIZES),
    call("chmod", SLOTS, st.sampled_from([0o600, 0o755])),
    call("chown", SLOTS, st.sampled_from([0, 1234])),
    call("setxattr", SLOTS, st.sampled_from(["x", "y"])),
    call("link", SLOTS, PATHS),
    call("exchange", PATHS, PATHS),
    call("sync_directory"),
    st.tuples(st.sampled_from(["close", "syncfs"]), SLOTS),
    st.tuples(st.sampled_from(["symlink", "mkfifo", "mkdir", "rmdir", "unlink"]), PATHS),
)
OPERATION = st.booleans().flatmap(lambda is_rare: RARE if is_rare else FREQUENT)
BEFORE = st.lists(OPERATION, max_size=8)
DURING = st.lists(OPERATION, min_size=4, max_size=14)
DENSE = Spacing(requests=1, log_per_copy=0)
SPACINGS = st.sampled_from([SPACING, DENSE])
FIRST = [("open", 0, "a", os.O_CREAT), ("open", 1, "b", os.O_CREAT), ("mkdir", "d")]
"""With these, most operations succeed."""

WRITE = ("write", 0, 0, 5000, 7)
EXAMPLES = int(os.environ.get("RECORDING_EXAMPLES", "15"))
SHARED_DISK = settings(max_examples=EXAMPLES, suppress_health_check=list(HealthCheck), deadline=None)
NUMBERS = count()


@contextmanager
def program_on(machine):
    """Yield a function that executes one operation of `random_operations.py`, and returns its output."""
    with machine.start("from tests.machine.disks.random_operations import main; main()") as program:

        def execute(*operation):
            print(json.dumps(operation), file=program.stdin, flush=True)
            return json.loads(program.stdout.readline())

        try:
            yield execute
        finally:
            program.kill()


@contextmanager
def new_recording(machine):
    directory = machine.backing.with_name(f"recording-{next(NUMBERS)}")
    recording = RecordingControl(machine.disk.control_address, directory)
    try:
        yield recording
    finally:
        recording.discard()


@contextmanager
def prepared(machine, operations):
    """Empty the disk, execute operations, and sync them. Their files stay open."""
    machine.disk.forget()
    remove_contents(machine.backing)
    with program_on(machine) as execute:
        for operation in (*FIRST, *operations):
            execute(*operation)
        machine.disk.sync()
        yield execute


def files_at(machine, recording, time):
    recording.restore(time)
    with program_on(machine) as execute:
        return execute("describe")


@pytest.mark.slow
@SHARED_DISK
@given(BEFORE, DURING, SPACINGS)
@example([WRITE, ("unlink", "a")], [("write", 0, 9, 1, 1), ("rename", "b", "d/a"), ("link", 1, "c")], DENSE)
@example(
    [("open", 0, ".", getattr(os, "O_TMPFILE", 0)), WRITE], [("link", 0, "c"), ("truncate", 0, 1)], DENSE
)
@example([("link", 0, "c"), ("chown", 0, 1234), ("setxattr", 0, "x"), ("symlink", "d/a")], [WRITE], DENSE)
def test_each_instant_has_the_files_of_a_copy_made_then(each_machine, before, during, spacing):
    with new_recording(each_machine) as recording:
        with prepared(each_machine, before) as execute:
            recording.start(RecordingLimits())
            copies = [(execute(*operation), execute("describe")) for operation in [("nothing",), *during]]
            assert recording.finish(is_down=False, spacing=spacing) == []
        for time, copy in reversed(copies):
            assert files_at(each_machine, recording, time) == copy


def test_a_cache_that_was_created_and_moved_during_the_recording_is_left_out(machine):
    with new_recording(machine) as recording:
        with prepared(machine, []) as execute:
            recording.start(RecordingLimits())
            times = [execute("open", 0, "d/galera.cache", os.O_CREAT), execute("rename", "d", "e")]
            execute("unlink", "e/galera.cache")
            recording.finish(is_down=False)
        trees = [set(files_at(machine, recording, time)) for time in times]
        assert trees == [{".", "a", "b", "d"}, {".", "a", "b", "e"}]


@pytest.mark.slow
@SHARED_DISK
@given(BEFORE, DURING, SPACINGS)
@example([("allocate", 0, 0, 0, 9000)], [WRITE, ("rename", "a", "b"), ("sync_directory",)], DENSE)
@example([], [WRITE, ("rename", "a", "b"), ("sync_directory",), ("write", 0, 0, 1, 1), ("syncfs", 0)], DENSE)
@example([WRITE], [("truncate", 0, 0), WRITE, ("close", 0), ("sync_directory",)], DENSE)
def test_each_instant_with_power_loss_has_what_lose_power_leaves(machine, before, during, spacing):
    with new_recording(machine) as recording:
        with prepared(machine, before) as execute:
            recording.start(RecordingLimits())
            times = [execute(*operation) for operation in during]
            recording.finish(is_down=False, spacing=spacing)
        for done, time in enumerate(times, 1):
            with prepared(machine, before) as execute:
                for operation in during[:done]:
                    execute(*operation)
                machine.disk.lose_power()
                left = describe_tree(machine.backing)
            recording.restore(time, "nothing")
            assert describe_tree(machine.backing) == left


def times_of(directory):
    return {str(path): path.lstat().st_mtime_ns for path in [directory, *directory.rglob("*")]}


@pytest.mark.parametrize("spacing", [SPACING, DENSE])
def test_each_instant_has_the_modification_times_of_then(machine, spacing):
    during = [
        WRITE,
        ("open", 1, "d/a", os.O_CREAT),
        ("symlink", "c"),
        ("rename", "a", "d/a"),
        ("truncate", 0, 1),
    ]
    with new_recording(machine) as recording:
        with prepared(machine, []) as execute:
            recording.start(RecordingLimits())
            expected = [(execute(*operation), times_of(machine.backing)) for operation in during]
            recording.finish(is_down=False, spacing=spacing)
        for time, times in expected:
            recording.restore(time)
            assert times_of(machine.backing) == times


def test_a_power_loss_leaves_the_modification_times_of_the_last_commit(machine):
    with new_recording(machine) as recording:
        with prepared(machine, []) as execute:
            recording.start(RecordingLimits())
            execute(*WRITE)
            execute("sync_directory")
            committed = times_of(machine.backing)
            time = [execute("write", 1, 0, 1, 7), execute("rename", "b", "d/a")][-1]
            recording.finish(is_down=False)
        recording.restore(time, "nothing")
        assert times_of(machine.backing) == committed


def test_states_with_equal_files_have_one_digest_and_others_say_what_is_lost(machine):
    with new_recording(machine) as recording:
        with prepared(machine, []) as execute:
            recording.start(RecordingLimits())
            times = [execute("write", 0, 0, 1, 7), execute("rename", "a", "b"), execute("syncfs", 0)]
            recording.finish(is_down=False)
        written, replaced, synced = (
            [recording.restore(time, state) for state in NAMED_STATES] for time in times
        )
    assert [len({remains.digest for remains in states}) for states in (written, replaced, synced)] == [
        1,
        2,
        1,
    ]
    assert [remains.losses for remains in (written[0], *replaced[:2], synced[0])] == [
        ["`a` is empty"],
        ["`a` is empty", "`a` is not renamed to `b`"],
        ["`b` has its size, but not its data"],
        [],
    ]


def test_the_loss_of_a_log_is_listed_after_that_of_data(machine):
    with new_recording(machine) as recording:
        with prepared(machine, [("open", 1, "LOG", os.O_CREAT)]) as execute:
            recording.start(RecordingLimits())
            time = [execute("write", slot, 0, 1, 7) for slot in (0, 1)][-1]
            recording.finish(is_down=False)
        assert recording.restore(time, "nothing").losses == ["`a` is empty", "`LOG` is empty"]


def test_all_copies_of_a_file_that_is_replaced_again_and_again_stay_within_the_limit(machine):
    limit_bytes = 4 << 20
    code = "import os\nfor _ in range(1000): print('x' * 1000, file=open('new', 'w')); os.rename('new', 'a')"
    with new_recording(machine) as recording:
        recording.start(RecordingLimits(size_bytes=limit_bytes))
        machine.run(code)
        recording.finish(is_down=True)
        assert len(list(recording.directory.glob("start-*"))) > 1
        assert stored_bytes(recording.directory) < limit_bytes


def test_a_step_is_stamped_before_its_call_returns_and_a_point_excludes_it(machine):
    with new_recording(machine) as recording:
        with prepared(machine, []) as execute:
            recording.start(RecordingLimits())
            called, returned = monotonic(), execute("write", 0, 0, 1, 7)
            recording.finish(is_down=False)
        (step,) = recording.steps()
        assert (step.action, step.paths) == (Action.WRITE, ("a",))
        assert called < step.time < returned
        recording.restore(step.time)
        assert (machine.backing / "a").read_bytes() == b""


def test_data_whose_sync_has_failed_is_lost_although_a_later_sync_succeeds(machine):
    with new_recording(machine) as recording:
        with prepared(machine, [("write", 0, 0, 1, 1)]) as execute:
            recording.start(RecordingLimits())
            execute("write", 0, 0, 1, 2)
            with machine.disk.fail("fsync"):
                execute("fsync", 0)
            time = execute("fsync", 0)
            recording.finish(is_down=False)
        for state, content in ((None, b"\2"), ("nothing", b"\1")):
            recording.restore(time, state)
            assert (machine.backing / "a").read_bytes() == content


@pytest.mark.parametrize(("flags", "content"), [("os.O_DIRECT", b"\2"), ("0", b"\1")])
def test_a_direct_read_before_a_sync_of_another_file_saves_unsynced_data(machine, flags, content):
    with new_recording(machine) as recording:
        with prepared(machine, [("write", 0, 0, 1, 1)]) as execute:
            recording.start(RecordingLimits())
            execute("write", 0, 0, 1, 2)
        machine.run(
            f"import mmap, os; os.readv(os.open('a', {flags}), [mmap.mmap(-1, 4096)]); "
            "os.fsync(os.open('other', os.O_CREAT | os.O_WRONLY))"
        )
        time = monotonic()
        assert recording.finish(is_down=True) == []
        recording.restore(time, "nothing")
        assert (machine.backing / "a").read_bytes() == content


def test_unsynced_data_survives_a_restart_but_not_a_later_power_loss(machine):
    with new_recording(machine) as recording:
        with prepared(machine, []) as execute:
            recording.start(RecordingLimits())
            execute("write", 0, 0, 1, 7)
        with program_on(machine) as execute:
            time = execute("mkdir", "c")
        assert recording.finish(is_down=True) == []
        for state, content in ((None, b"\7"), ("nothing", b"")):
            recording.restore(time, state)
            assert (machine.backing / "a").read_bytes() == content


def test_the_background_work_of_ext4_follows_the_times_of_the_recording():
    speed = 0.001  # A commit is then due after more than an hour.
    with start_machine(os.getuid(), speed) as machine, new_recording(machine) as recording:
        with prepared(machine, []) as execute:
            recording.start(RecordingLimits())
            execute("write", 0, 0, 1, 7)
            time = execute("mkdir", "c")
            recording.finish(is_down=False)
        left = []
        for delay_s in (0, COMMIT_S, WRITE_BACK_S + COMMIT_S):
            recording.restore(time + delay_s / speed, "nothing")
            left.append(((machine.backing / "c").exists(), (machine.backing / "a").read_bytes()))
    assert left == [(False, b""), (True, b""), (True, b"\7")]


def test_writes_to_a_mapping_that_were_never_flushed_are_noticed(machine):
    code = (
        "import mmap, os; fd = os.open('a', os.O_RDWR | os.O_CREAT); os.truncate(fd, 9); "
        "memory = mmap.mmap(fd, 9); memory[0] = 7; print(flush=True); input()"
    )
    with new_recording(machine) as recording:
        recording.start(RecordingLimits())
        with machine.start(code) as program:
            program.stdout.readline()
            recording.finish(is_down=False)
            program.kill()
        assert (Action.WRITE_MAPPED, ("a",)) in [step[1:3] for step in recording.steps()]


def test_files_that_their_owner_may_not_read_are_restored(each_machine):
    each_machine.run(
        "import os; os.mkdir('d'); open('d/a', 'w').write('x'); os.chmod('d/a', 0); os.chmod('d', 0)"
    )
    with new_recording(each_machine) as recording:
        recording.start(RecordingLimits())
        time = monotonic()
        each_machine.run("import os; os.chmod('d', 0o700); os.unlink('d/a')")
        recording.finish(is_down=True)
        recording.restore(time)
    code = (
        "import os; print(os.stat('d').st_mode & 0o777, os.stat('d/a').st_mode & 0o777, open('d/a').read())"
    )
    assert each_machine.run(code) == "0 0 x"
