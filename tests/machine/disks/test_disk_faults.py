"""Full, slow, failing and corrupted disks: what the node sees, and what is reported to the test."""

import math
from errno import ENOSPC

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from tests.machine.disks.machine import TIMEOUT_REAL_S, Machine

INSERT_ROW = """
import sqlite3
db = sqlite3.connect("shop.db", isolation_level=None)
db.execute("create table if not exists orders(text)")
try:
    db.execute("insert into orders values (?)", ("x" * 100_000,))
except sqlite3.Error as error:
    print(error.sqlite_errorname)
print(*db.execute("select count(*) from orders").fetchone())
"""


def test_a_full_disk_rejects_writes_that_need_space_until_it_is_healed(machine: Machine) -> None:
    """SQLite reports the cause, and keeps its data."""
    assert machine.run(INSERT_ROW) == "1"
    with machine.disk.full() as fault:
        assert fault.calls == 0
        assert machine.run(INSERT_ROW).split() == ["SQLITE_FULL", "1"]
        free = "import os, shutil; print(shutil.disk_usage('.').free, open('shop.db', 'r+b').write(b'SQL'))"
        assert machine.run(free) == "0 3"
    assert fault.calls > 0
    assert machine.run(INSERT_ROW) == "2"


APPEND_TWICE = """
import os
file = os.open("wal", os.O_WRONLY | os.O_APPEND)
for _ in range(2):
    try:
        print(os.write(file, b"y" * 20_000))
    except OSError as error:
        print(error.errno)
"""


@pytest.mark.parametrize(("once", "second"), [(False, ENOSPC), (True, 20_000)])
def test_an_append_to_a_full_disk_is_short_as_on_ext4(machine: Machine, once: bool, second: int) -> None:
    machine.run("open('wal', 'wb').write(b'x' * 100)")
    machine.disk.sync()
    with machine.disk.inject("full", once=once):
        assert machine.run(APPEND_TWICE).split() == ["3996", str(second)]
    assert (machine.backing / "wal").stat().st_size == 4096 + 20_000 * once


FALLOCATE = """
import ctypes, os
libc = ctypes.CDLL(None, use_errno=True)
libc.fallocate(os.open("wal", os.O_RDWR), {mode}, ctypes.c_long({offset}), ctypes.c_long(8192))
print(ctypes.get_errno())
"""
PUNCH_HOLE = 3


def test_fallocate_fails_on_a_full_disk_only_if_it_needs_new_blocks(machine: Machine) -> None:
    machine.run("import os; f = open('wal', 'wb', 0); f.write(b'x' * 65536); os.fsync(f.fileno())")
    calls = [(0, 0, 0), (PUNCH_HOLE, 0, 0), (0, 0, ENOSPC), (0, 65536, ENOSPC)]
    with machine.disk.full():
        for mode, offset, error in calls:
            assert int(machine.run(FALLOCATE.format(mode=mode, offset=offset))) == error, (mode, offset)
    assert (machine.backing / "wal").read_bytes() == bytes(8192) + b"x" * (65536 - 8192)


WRITE_INTO_HOLE = """
import os
file = os.open("wal", os.O_RDWR)
for at in (0, 8192):
    try:
        print(os.pwrite(file, b"x", at))
    except OSError as error:
        print(error.errno)
"""


def test_a_full_disk_rejects_writes_into_holes_but_not_into_preallocated_blocks(machine: Machine) -> None:
    """LMDB, bbolt and others extend their files with `ftruncate`, which leaves a hole."""
    machine.run(
        "import os; f = open('wal', 'w'); f.truncate(1 << 20); os.posix_fallocate(f.fileno(), 0, 4096)"
    )
    with machine.disk.full():
        assert machine.run(WRITE_INTO_HOLE).split() == ["1", "28"]
    assert machine.run(WRITE_INTO_HOLE).split() == ["1", "1"]


FAILED_SYNC = """
import os
file = os.open("log", os.O_RDWR | os.O_CREAT)
os.write(file, b"a" * 4096)
try:
    os.fsync(file)
except OSError as error:
    print(error.errno)
os.write(file, b"b" * 4096)
print(os.pread(file, 1, 0))
"""


def test_data_of_a_failed_fsync_is_lost_even_if_a_later_one_succeeds(machine: Machine) -> None:
    """It stays readable until the power loss, so a program that retries the sync loses data."""
    with machine.disk.fail("fsync") as fault:
        assert machine.run(FAILED_SYNC) == "5\nb'a'"
    assert fault.calls == 1
    machine.run("import os; os.fsync(os.open('log', os.O_RDWR))")
    lost = machine.disk.lose_power()
    assert (lost.files["log"].writes, lost.files["log"].blocks) == (1, 1)
    assert (machine.backing / "log").read_bytes() == bytes(4096) + b"b" * 4096


@pytest.mark.parametrize("seed", [None, 1])
def test_power_loss_ignores_a_deleted_file_whose_failed_sync_was_repaired(
    machine: Machine, seed: int | None
) -> None:
    with machine.disk.fail("fsync"):
        machine.run(FAILED_SYNC)
    machine.run("""
import os
file = os.open("log", os.O_RDWR)
os.write(file, b"c" * 8192)
os.fsync(file)
os.close(file)
os.unlink("log")
os.fsync(os.open(".", os.O_RDONLY))
""")
    assert machine.disk.lose_power(seed).files == {}
    assert not (machine.backing / "log").exists()


def test_a_slow_disk_delays_syncs_but_not_buffered_writes(machine: Machine) -> None:
    """The heal releases a waiting call at once."""
    with machine.disk.slow(ms=3_600_000) as fault:
        program = machine.start("""
import os
file = os.open("log", os.O_RDWR | os.O_CREAT)
os.write(file, b"a")
print("written", flush=True)
os.fsync(file)
print("synced")
""")
        assert program.stdout.readline() == "written\n"
        wait_for("a slow sync", lambda: fault.calls, lambda calls: calls == 1, TIMEOUT_REAL_S)
        assert machine.disk.counts().unsynced == {"log": 1}
    with program:
        assert program.communicate(timeout=TIMEOUT_REAL_S)[0] == "synced\n"


def test_flipped_bits_are_reported_by_file_and_offset(machine: Machine) -> None:
    """A reader sees them, even though the kernel had cached the file."""
    reader = machine.start("""
from pathlib import Path
Path("data").mkdir()
for name in ("data/a.blk", "data/b.blk", "c.txt"): Path(name).write_bytes(bytes(3000))
print(*(Path(name).read_bytes() == bytes(3000) for name in ("data/a.blk", "data/b.blk")), flush=True)
input()
print([(name, at) for name in ("data/a.blk", "data/b.blk", "c.txt")
       for at, held in enumerate(Path(name).read_bytes()) if held])
""")
    with reader:
        assert reader.stdout.readline() == "True True\n"
        flipped = machine.disk.flip_bits("**/*.blk", count=5, seed=1)
        assert len({*flipped}) == 5
        output, _ = reader.communicate("\n", timeout=TIMEOUT_REAL_S)
    assert output == f"{flipped}\n"


def test_truncate_shortens_only_the_longer_files(machine: Machine) -> None:
    machine.run("for size in (10, 2000): open(f'{size}.blk', 'w').write('x' * size)")
    assert machine.disk.truncate("*.blk", size_bytes=100) == [("2000.blk", 100)]
    assert machine.run("print(*(len(open(f'{size}.blk').read()) for size in (10, 2000)))") == "10 100"


def test_a_fault_that_would_damage_nothing_is_an_error(machine: Machine) -> None:
    """Otherwise it would look like a fault that the system has survived."""
    machine.run("open('a', 'w').write('x')")
    outside = machine.backing.with_name("outside")
    outside.mkdir()
    (outside / "b").write_text("not on this disk")
    (machine.backing / "link").symlink_to(outside)
    for damage in (
        lambda disk: disk.flip_bits("*.blk"),
        lambda disk: disk.flip_bits("link/b"),
        lambda disk: disk.truncate("../outside/b"),
        lambda disk: disk.truncate(str(outside / "b")),
        lambda disk: disk.truncate("a", size_bytes=-1),
        lambda disk: disk.flip_bits("a", count=2),
        lambda disk: disk.flip_bits("a", count=0),
        lambda disk: disk.truncate("a", size_bytes=1),
        lambda disk: disk.slow(0),
        lambda disk: disk.slow(math.inf),
        lambda disk: disk.fail("open"),
    ):
        with pytest.raises(ValueError):  # noqa: PT011 - the messages differ
            damage(machine.disk)
    assert (machine.backing / "a").read_text() == "x"
    assert (outside / "b").read_text() == "not on this disk"
