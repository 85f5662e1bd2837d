"""The process that serves one simulated disk.

Each time its node starts, the node mounts the disk again, and passes the FUSE descriptor over a Unix socket.
The disk outlives the node, as a machine's page cache does: only a power loss discards unsynced data.
"""

import os
import shutil
import socket
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Any

import msgspec

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.control_channel import CommandServer, listen_unix
from cutheal.harness.machine.disks.corruption import FileCorrupter
from cutheal.harness.machine.disks.disk_control import BLOCK_SYNCS, NO_DISK
from cutheal.harness.machine.disks.fuse_session import FuseSession
from cutheal.harness.machine.disks.inodes import ROOT, DirectoryEntry
from cutheal.harness.machine.disks.mount import ACK, FUSE_FD, SECCOMP_FD, diagnose_fuse
from cutheal.harness.machine.disks.open_files import OpenFiles
from cutheal.harness.machine.disks.recording.commands import REPLACING_COMMANDS, RecordingCommands
from cutheal.harness.machine.disks.recording.recorder import Occasion
from cutheal.harness.machine.disks.simulated_disk import IoFault, SimulatedDisk
from cutheal.harness.machine.disks.sync_interception import supervise
from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.machine.full_directory import own_lack_of_space
from cutheal.harness.machine.kernel import namespaces
from cutheal.harness.machine.kernel.linux import raise_open_file_limit
from cutheal.harness.machine.sockets.destination_watch import DestinationRecord
from cutheal.harness.machine.sockets.gate import Gate

_MESSAGE_BYTES_MAX = 1 << 16
"""Podman sends the state of its container along with the seccomp listener."""


def main(argv: Sequence[str]) -> int:
    """Serve until the process is killed. If this machine does not allow FUSE mounts, log why and exit.

    Args:
        argv: The address of the control port, the backing directory, the path of the Unix socket, and the
            factor of time dilation.
    """
    control_address, backing, socket_path, speed = argv
    if diagnosis := diagnose_fuse():
        sys.stderr.write(f"{NO_DISK}{diagnosis}\n")
        return 1
    open_files = OpenFiles()
    loop = EventLoop(Gate())  # In the user namespace that follows, a gate could not tell root from others.
    # The kernel checks file modes for the node. The server itself must not be bound by them.
    namespaces.gain_capabilities()
    os.umask(0)  # the kernel has already applied the node's umask
    raise_open_file_limit()  # every inode that the kernel has cached needs a descriptor here
    server = DiskServer(Path(backing), open_files, float(speed))
    listen_unix(loop, socket_path, server.receive_fd)
    CommandServer(loop, socket_address(control_address), server.execute)
    loop.run()
    return 0


class DiskServer:
    """Serves the mounts of one disk, each in its own thread, and executes the commands of `DiskControl`."""

    def __init__(self, backing: Path, open_files: OpenFiles, speed: float) -> None:
        trash = backing.with_name(f"{backing.name}.removed")
        shutil.rmtree(trash, ignore_errors=True)
        trash.mkdir(0o700)
        clock = time.monotonic if speed == 1 else lambda: time.monotonic() * speed
        self._disk = SimulatedDisk(backing, trash, clock)
        self._backing = backing
        self._corrupter = FileCorrupter(backing)
        self._open_files = open_files
        self._sessions: list[FuseSession] = []
        self._recordings = RecordingCommands(self._disk, backing, speed)
        self._faults: dict[int, IoFault] = {}
        """Every fault so far, by its ID."""

    def receive_fd(self, connection: socket.socket) -> None:
        """Receive the descriptor of a mount or of a seccomp listener, and start a thread that serves it."""
        with connection:
            message, (fd,), _, _ = socket.recv_fds(connection, _MESSAGE_BYTES_MAX, 1)
            if message.startswith(FUSE_FD):
                _, uid, gid = message.split()
                self._add_checkpoint(Occasion.DOWN)
                session = FuseSession(fd, self._disk, (int(uid), int(gid)))
                self._sessions.append(session)
                Thread(target=self._serve_mount, args=(session,), name="disk", daemon=True).start()
            else:
                path = message.split(b" ", 3)[3] if message.startswith(SECCOMP_FD) else b""
                record = DestinationRecord(os.fsdecode(path)) if path else None
                arguments = fd, self._sync, self._open_files.is_on_disk, record
                Thread(target=supervise, args=arguments, name="syncs", daemon=True).start()
            with suppress(OSError):  # Podman does not wait for a response
                connection.sendall(ACK)

    def execute(self, command: Mapping[str, Any]) -> Mapping[str, object]:
        """Execute a command, and return the response."""
        response: Mapping[str, object] = {}
        match command["do"]:
            case "status":
                response = self._counts()
            case "sync":
                self._sync()
            case "lose_power":
                response = self._lose_power(command["seed"])
            case "empty":
                self._lose_power(None)
                self._disk.inodes.owners.clear()
            case "rot":
                response = self._change_files(command)
            case "recording":
                response = self._use_recording(command)
            case "inject":
                response = {
                    "number": self._inject(
                        command["kind"], command["slow_ms"], is_once=command.get("once", False)
                    )
                }
            case "met":
                response = {"calls": self._faults[command["number"]].affected_calls}
            case "heal":
                response = {"calls": self._heal(self._faults[command["number"]])}
            case unknown:
                raise ValueError(f"the disk has no command {unknown!r}")
        return response

    def _serve_mount(self, session: FuseSession) -> None:
        session.serve()
        self._sessions.remove(session)

    def _counts(self) -> dict[str, object]:
        disk = self._disk
        with disk.lock:
            return {"writes": disk.writes, "syncs": disk.syncs, "unsynced": disk.unsynced_writes()}

    def _sync(self) -> None:
        """Make everything durable, including what was written through `mmap`. Raises OSError."""
        self._disk.wait_if_slow()
        self._flush_mapped_pages()
        with self._disk.lock:
            (self._disk.recorder or self._disk).sync_all()

    def _lose_power(self, seed: int | None) -> dict[str, object]:
        self._flush_mapped_pages()  # otherwise the kernel would write them after the rollback
        with self._disk.lock:
            rollback = self._disk.lose_power(seed)
        self._add_checkpoint(Occasion.REPLACED)
        self._invalidate(rollback.stale_inodes, rollback.stale_entries)
        files = msgspec.to_builtins(rollback.files)
        return {"files": files, "names": rollback.names, "attributes": rollback.attributes}

    def _change_files(self, command: Mapping[str, Any]) -> dict[str, object]:
        match command["how"]:
            case "flip_bits":
                damages = self._corrupter.flip_bits(command["pattern"], command["count"], command["seed"])
            case "truncate":
                damages = self._corrupter.truncate(command["pattern"], command["size"])
            case "mend":
                damages = self._corrupter.restore_bits()
            case unknown:
                raise ValueError(f"the disk has no file operation {unknown!r}")
        self._add_checkpoint(Occasion.REPLACED)
        self._invalidate([damage.inode_number for damage in damages])
        return {"damages": [(damage.path, damage.offset) for damage in damages]}

    def _add_checkpoint(self, occasion: Occasion) -> None:
        with self._disk.lock:
            if self._disk.recorder is not None:
                self._disk.recorder.add_checkpoint(occasion)

    def _use_recording(self, command: Mapping[str, Any]) -> Mapping[str, object]:
        self._flush_mapped_pages()  # otherwise a copy would lack them, or they would land in restored files
        names = set(os.listdir(self._backing))  # noqa: PTH208 - only the names are needed
        try:
            response = self._recordings.execute(command)
        except OSError as error:
            if lack := own_lack_of_space(error):
                raise ValueError(lack) from None
            raise
        if (
            command["how"] in REPLACING_COMMANDS
        ):  # A container's mount, with its caches, may outlive its node.
            names.update(os.listdir(self._backing))  # noqa: PTH208
            self._invalidate([ROOT], [DirectoryEntry(ROOT, name) for name in names])
        return response

    def _inject(self, kind: str, delay_ms: float, *, is_once: bool) -> int:
        """Activate a fault, and return its ID."""
        fault_id = len(self._faults)
        fault = self._faults[fault_id] = IoFault(delay_ms, is_once)
        with self._disk.lock:
            self._disk.catch_up()
            if kind == BLOCK_SYNCS:
                self._disk.slow_faults.append(fault)
                self._disk.sync_blocker = fault
            else:
                self._disk.faults[kind].append(fault)
        return fault_id

    def _heal(self, fault: IoFault) -> int:
        """End a fault, and return the number of calls that it has affected."""
        if fault is self._disk.sync_blocker:
            self._disk.fail_blocked_syncs()
        with self._disk.lock:
            for faults in self._disk.faults.values():
                if fault in faults:
                    faults.remove(fault)
        fault.healed.set()
        return fault.affected_calls

    def _flush_mapped_pages(self) -> None:
        """Make the kernel send us its dirty `mmap` pages, which it does before it invalidates a file."""
        self._invalidate([node_id for node_id, _ in self._disk.inodes])

    def _invalidate(self, node_ids: Sequence[int], entries: Sequence[DirectoryEntry] = ()) -> None:
        for session in list(self._sessions):
            session.invalidate(node_ids, entries)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
