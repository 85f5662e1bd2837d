"""After a power loss, a disk has exactly what was synced, and reports what it has lost."""

import pytest

from cutheal.harness.faults.active import ActiveFault
from tests.machine.disks.machine import Machine

WRITE = """
import mmap, os
file = os.open("log", os.O_RDWR | os.O_CREAT{flags})
os.write(file, b"old" * 3000)
os.fsync(file)
os.pwrite(file, b"new", 5000)
{then}
"""
SYNCS = {
    "fsync": ("", "os.fsync(file)"),
    "fdatasync": ("", "os.fdatasync(file)"),
    "O_DSYNC": (" | os.O_DSYNC", ""),
    "O_SYNC": (" | os.O_SYNC", ""),
    "msync": ("", "m = mmap.mmap(file, 0); m[5000:5003] = b'new'; m.flush()"),
}


def test_unsynced_writes_are_lost_and_reported(machine: Machine) -> None:
    machine.run(WRITE.format(flags="", then=""))
    assert machine.disk.counts().unsynced == {"log": 1}
    lost = machine.disk.lose_power()
    assert (lost.files["log"].writes, lost.files["log"].written_bytes) == (1, 3)
    assert machine.run("print(open('log').read() == 'old' * 3000)") == "True"
    assert (machine.backing / "log").read_text() == "old" * 3000


def test_every_way_to_sync_makes_a_write_durable(machine: Machine) -> None:
    writes = [
        WRITE.replace("log", name).format(flags=flags, then=then) for name, (flags, then) in SYNCS.items()
    ]
    machine.run("".join(writes))
    assert not machine.disk.lose_power()
    assert {(machine.backing / name).read_bytes()[5000:5003] for name in SYNCS} == {b"new"}


def test_syncfs_of_another_file_system_keeps_nothing(each_machine: Machine) -> None:
    program = """
import ctypes, os
open("unsynced", "w").write("data")
syncfs = ctypes.CDLL(None).syncfs
print([syncfs(os.open(path, os.O_RDONLY)) for path in ("/dev/shm", "/proc")], syncfs(999))
"""
    assert each_machine.run(program) == "[0, 0] -1"
    assert each_machine.disk.lose_power().names == [("made", "unsynced")]


def test_sync_and_syncfs_make_all_writes_durable(each_machine: Machine) -> None:
    """FUSE does not report these calls, so they are intercepted with seccomp."""
    program = "import os, mmap; f = open('{0}', 'w+b', 0); f.write(b'old'); m = mmap.mmap(f.fileno(), 3);"
    program += "m[:] = b'new'; {1}"
    assert each_machine.run(program.format("all", "os.sync()")) == ""
    assert each_machine.run(program.format("one", "os.system('sync -f one')")) == ""
    assert not each_machine.disk.lose_power()
    each_machine.run(program.format("unsynced", ""))
    each_machine.disk.sync()
    each_machine.run(program.format("lost", ""))
    assert {*each_machine.disk.lose_power().files} == {"lost"}
    assert {path.name: path.read_text() for path in each_machine.backing.iterdir()} == dict.fromkeys(
        ("all", "one", "unsynced"), "new"
    )


def test_unsynced_mmap_writes_are_lost(each_machine: Machine) -> None:
    """This holds after a kill too, whether or not the kernel has written the pages back."""
    program = each_machine.start(
        WRITE.format(flags="", then="os.fsync(file); m = mmap.mmap(file, 0); m[0:3] = b'map'")
        + "print('written', flush=True); input()"
    )
    with program:
        assert program.stdout.readline() == "written\n"
        program.kill()
    assert each_machine.disk.lose_power().files["log"].blocks == 1
    assert each_machine.run("print(open('log').read(3))") == "old"


def test_a_power_loss_has_no_effect_only_if_the_disk_was_never_written(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An unwritten disk suggests that the data is elsewhere, whereas having synced it all is a success."""
    faults = list[ActiveFault]()
    monkeypatch.setattr(machine.disk, "_note", faults.append)
    machine.disk.lose_power()
    machine.run(WRITE.format(flags="", then="os.fsync(file)"))
    machine.disk.lose_power()
    assert [fault.had_no_effect for fault in faults] == [True, False]


def test_a_running_process_sees_the_rolled_back_state(machine: Machine) -> None:
    """The kernel's caches keep no lost data, size or directory entry."""
    program = machine.start(
        WRITE.format(flags="", then="os.write(file, b'more'); open('new', 'w')")
        + "print(os.stat('log').st_size, os.path.exists('new'), flush=True); input();"
        + "print(os.stat('log').st_size, os.path.exists('new'), os.pread(file, 3, 5000))"
    )
    with program:
        assert program.stdout.readline() == "9004 True\n"
        machine.disk.lose_power()
        output, _ = program.communicate("\n")
    assert output == f"9000 False {(b'old' * 3000)[5000:5003]!r}\n"


def test_writes_from_before_a_kill_can_still_be_lost(machine: Machine) -> None:
    """A kill alone loses nothing, and a restart makes nothing durable."""
    machine.run("open('log', 'w').write('first')")
    assert machine.run("print(open('log').read()); open('other', 'w').write('x')") == "first"
    lost = machine.disk.lose_power()
    assert set(lost.files) == {"log", "other"}
    assert machine.run("import os; print(os.listdir())") == "[]"


def test_directory_changes_since_the_last_sync_are_undone(machine: Machine) -> None:
    machine.run("""
import os
for name in ("a", "b", "c", "d"):
    open(name, "w").write(name)
    os.fsync(os.open(name, os.O_RDWR))
os.mkdir("directory")
os.fsync(os.open(".", os.O_RDONLY))
os.rename("a", "directory/a")
os.unlink("b")
os.rename("c", "d")
if not os.listdir("directory"): os.rmdir("directory")
os.mkdir("new")
open("new/e", "w")
""")
    lost = machine.disk.lose_power()
    assert lost.names == [
        ("made", "new/e"),
        ("made", "new"),
        ("renamed", "c", "d"),
        ("removed", "b"),
        ("renamed", "a", "directory/a"),
    ]
    assert {path.name: path.read_text() for path in machine.backing.iterdir() if path.is_file()} == {
        name: name for name in "abcd"
    }
    assert machine.run("import os; print(sorted(os.listdir()))") == "['a', 'b', 'c', 'd', 'directory']"


def test_sqlite_keeps_its_commits_only_if_it_syncs(machine: Machine) -> None:
    commits = """
import sqlite3
db = sqlite3.connect("shop.db", isolation_level=None)
db.execute("pragma synchronous={synchronous}")
db.execute("create table if not exists orders(number)")
for number in range(10): db.execute("insert into orders values (?)", (number,))
"""
    count = """
import sqlite3
db = sqlite3.connect("shop.db")
print(*db.execute("select count(*) from orders").fetchone(), *db.execute("pragma integrity_check").fetchone())
"""
    machine.run(commits.format(synchronous="extra"))
    machine.disk.lose_power()
    assert machine.run(count) == "10 ok"
    machine.run(commits.format(synchronous="off"))
    assert machine.disk.lose_power().files["shop.db"].writes >= 10
    assert machine.run(count) == "10 ok"
