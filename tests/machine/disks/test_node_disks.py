"""Power loss and disk faults through the public API, with real nodes."""

import sys
from collections import Counter
from contextlib import suppress
from threading import Thread

import pytest

from cutheal import Command, ExternalProgram, Function, LogLine, ProcessDied
from cutheal.harness.faults.schedule import Power

NOTEBOOK = """
import http.server, os, sys
notes = os.open("notes", os.O_RDWR | os.O_CREAT | os.O_APPEND)
class Notebook(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/sync": os.fsync(notes)
        elif self.path != "/": os.write(notes, self.path[1:].encode())
        self.send_response(200); self.end_headers(); self.wfile.write(os.pread(notes, 9999, 0))
http.server.HTTPServer((sys.argv[1], int(sys.argv[2])), Notebook).serve_forever()
"""


def notebook(**options):
    argv = [sys.executable, "-c", NOTEBOOK.replace("{", "{{").replace("}", "}}"), "{host}", "{port}"]
    return ExternalProgram(Command(argv, **options))


def sync(node):
    with suppress(Exception):  # the node may be killed before it responds
        node.api.get("/sync")


@pytest.mark.parametrize("netns", [False, True])
def test_only_synced_data_survives_a_power_loss(cluster_factory, netns):
    cluster = cluster_factory(program=notebook(netns=netns), nodes=2, disk=True, time_scale=1)
    s1, s2 = cluster.nodes
    for path in ("/kept", "/sync", "/lost"):
        s1.api.get(path)
    s2.api.get("/lost")
    s2.kill()
    s2.restart()
    assert s2.api.get("/").text == "lost"  # a kill does not clear the page cache
    lost = cluster.lose_power()
    assert [lost[name].files["notes"].writes for name in ("s1", "s2")] == [1, 1]
    s1.restart()
    s2.restart()
    cluster.wait_ready(within_s=60)
    assert [s1.api.get("/").text, s2.api.get("/").text] == ["kept", ""]
    assert any("1 write lost" in fault.full_description for fault in cluster.faults)


def test_a_cluster_wide_power_loss_includes_paused_and_dead_nodes(cluster_factory):
    cluster = cluster_factory(program=notebook(), nodes=3, disk=True, time_scale=1)
    s1, s2, s3 = cluster.nodes
    for node in cluster.nodes:
        node.api.get("/lost")
    s1.kill()
    s2.pause()
    with pytest.raises(ValueError, match="'s3'"):  # the argument is a seed, not a node
        cluster.lose_power("s3")
    assert s3.api.get("/").text == "lost"
    assert [lost.files["notes"].writes for lost in cluster.lose_power().values()] == [1, 1, 1]
    assert not any(cluster.lose_power(seed=7).values())  # this is recorded, though nothing is lost
    assert [fault.full_description.split()[0] for fault in cluster.faults] == ["s1", "s2", "s3"] * 2
    power_losses = [fault for fault in cluster.nemesis.done().faults if isinstance(fault, Power)]
    assert Counter(loss.seed for loss in power_losses) == {None: 3, 7: 3}


WAL_WRITER = """
import os, signal, threading
file = os.open("wal", os.O_RDWR | os.O_CREAT)
os.posix_fallocate(file, 0, 1 << 20)
size = len(os.read(file, 1 << 20).rstrip(bytes(1)))
os.write(1, b"found %d\\n" % size)
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)  # like the preemption signals of Go's runtime
threading.Thread(target=threading.Event().wait).start()
while True:
    try:
        size += os.pwrite(file, b"x", size)
        os.fdatasync(file)
        os.write(1, b"synced %d\\n" % size)
    except OSError as error:
        os.write(1, b"error %d\\n" % error.errno)
"""


@pytest.mark.parametrize(("netns", "speed"), [(False, None), (True, 1), (True, 2)])
def test_a_node_sees_no_error_and_acknowledges_no_lost_write_at_power_loss(cluster_factory, netns, speed):
    command = Command([sys.executable, "-S", "-c", WAL_WRITER], netns=netns)
    program = ExternalProgram(command, ready=LogLine("synced"), boot_real_s=60)
    cluster = cluster_factory(program=program, nodes=1, disk=True, speed=speed)
    s1 = cluster["s1"]
    for lose_power in (s1.lose_power, cluster.lose_power) * 5:
        lose_power()
        s1.restart()
    lines = s1.log.path.read_text().splitlines()
    assert [line for line in lines if line.startswith("error")] == []
    sizes = [int(line.split()[1]) for line in lines[:-1] if line.startswith(("found", "synced"))]
    assert sizes == sorted(sizes)


def test_a_power_loss_after_a_wipe_restores_no_old_files(cluster_factory):
    (s1,) = cluster_factory(program=notebook(), nodes=1, disk=True, time_scale=1).nodes
    s1.api.get("/old")
    s1.restart(wipe=True)
    s1.api.get("/new")
    s1.lose_power()
    s1.restart()
    assert s1.api.get("/").text == ""


def test_a_node_sees_a_full_disk_and_flipped_bits(cluster_factory):
    cluster = cluster_factory(program=notebook(), nodes=1, disk=True, time_scale=1)
    s1 = cluster["s1"]
    s1.api.get("/aaaa")
    with s1.disk.full() as fault, pytest.raises(Exception):  # noqa: B017, PT011 - any error
        s1.api.get("/bbbb")
    assert fault.calls > 0
    with pytest.raises(ValueError, match="s1"):
        s1.disk.flip_bits("notes")
    s1.kill()
    ((file, offset),) = s1.disk.flip_bits("notes")
    flipped = cluster.faults[-1]
    s1.restart()
    assert (file, len(s1.api.get("/").text)) == ("notes", 4)
    assert s1.api.get("/").text[offset] != "a"
    s1.kill()
    assert flipped.ended is None  # so a failure report would name it
    assert s1.disk.restore_bits() == [(file, offset)]
    assert flipped.ended is not None
    s1.restart()
    assert s1.api.get("/").text == "aaaa"


def test_a_slow_disk_does_not_delay_pause_kill_or_power_loss(cluster_factory, monkeypatch):
    cluster = cluster_factory(program=notebook(), nodes=1, disk=True, time_scale=1)
    s1 = cluster["s1"]
    s1.api.get("/note")
    slow = s1.disk.slow(3_600_000)

    def begin_to_sync():
        before = slow.calls
        Thread(target=sync, args=(s1,), daemon=True).start()
        cluster.wait_until(lambda: slow.calls, lambda calls: calls > before, within_s=20)

    freeze = s1.injector.freeze

    def sync_and_freeze():
        begin_to_sync()
        freeze()

    with monkeypatch.context() as patch:
        patch.setattr(s1.injector, "freeze", sync_and_freeze)
        assert s1.lose_power()  # a sync that starts just before the kill does not complete
    s1.restart()
    for stop, start in ((s1.pause, s1.resume), (s1.lose_power, s1.restart), (s1.kill, s1.restart)):
        begin_to_sync()
        stop()
        start()
    begin_to_sync()
    with s1.clock("+1h"):
        begin_to_sync()
    begin_to_sync()  # and then the cluster is closed


def test_a_dead_disk_process_is_not_reported_as_a_dead_node(cluster_factory):
    cluster = cluster_factory(program=notebook(), nodes=1, disk=True, time_scale=1)
    s1 = cluster["s1"]
    disk_process = s1.disk.process
    disk_process.kill()
    disk_process.wait(within_real_s=20)
    for call in (cluster.check_alive, s1.restart, s1.lose_power):
        with pytest.raises(ProcessDied, match="disk s1"):
            call()
    cluster.close()


def write_note(node):
    from pathlib import Path  # noqa: PLC0415 - in the node's process
    from threading import Event  # noqa: PLC0415

    Path(node.data_dir, "note").write_text("here")
    print("written")
    Event().wait()


def test_a_function_node_can_have_a_disk(cluster_factory):
    program = ExternalProgram(Function(write_note), ready=LogLine("written"))
    cluster = cluster_factory(program=program, nodes=1, disk=True)
    assert (cluster["s1"].data_dir / "note").read_text() == "here"
    assert cluster["s1"].lose_power().names == [("made", "note")]
    assert "1 in note" in cluster.faults[-1].full_description


def test_a_removed_node_has_neither_clock_nor_disk(cluster_factory):
    cluster = cluster_factory(nodes=2, disk=True)
    s2 = cluster["s2"]
    with s2.clock("+1h") as skew:
        cluster.remove_node(s2)
        assert skew.ended is not None
    for access in (lambda: s2.disk, lambda: s2.clock("+1h"), s2.lose_power):
        with pytest.raises(ValueError, match="s2 was removed"):
            access()


def test_the_released_names_rot_and_mend_still_work(cluster_factory):
    (s1,) = cluster_factory(program=notebook(), nodes=1, disk=True, time_scale=1).nodes
    s1.api.get("/aaaa")
    s1.kill()
    s1.disk.try_flip_bit("notes", seed=1)
    assert (s1.data_dir / "notes").read_bytes() != b"aaaa"
    assert len(s1.disk.restore_bits()) == 1
    assert (s1.data_dir / "notes").read_bytes() == b"aaaa"
