"""Finds out whether a file that a node has open is on a simulated disk, for `syncfs()`."""

import os
import re
import socket
import struct
from pathlib import Path
from threading import Lock
from typing import NoReturn

from cutheal.harness.machine.kernel import linux

SOURCE = "cutheal"
"""The source of a disk's mount, as `mount` lists it."""

_MOUNT_ID = re.compile(rb"^mnt_id:\s*(\d+)$", re.MULTILINE)
_QUESTION = struct.Struct("=II")
"""A pid and a file descriptor."""


def is_on_disk(pid: int, descriptor: int) -> bool:
    """Whether an open file is on a simulated disk.

    If that cannot be found out, the result is True: losing data that a node did sync would be a false alarm.
    """
    try:
        file_info = Path(f"/proc/{pid}/fdinfo/{descriptor}").read_bytes()
        mounts = Path(f"/proc/{pid}/mountinfo").read_bytes().splitlines()
    except FileNotFoundError:  # no such descriptor, so the call fails anyway
        return False
    except OSError:
        return True
    mount_id = _MOUNT_ID.search(file_info)
    for mount in mounts:
        if mount_id and mount.split()[0] == mount_id[1]:
            return mount.partition(b" - ")[2].split()[:2] == [b"fuse", SOURCE.encode()]
    return True


class OpenFiles:
    """Runs `is_on_disk` in a process that may inspect the nodes.

    For an ordinary user, the disk server and the nodes are in sibling user namespaces, and cannot see each
    other's descriptors. A helper that stays in the parent namespace can. Create this object before leaving
    that namespace, while the process has one thread.
    """

    def __init__(self) -> None:
        self._lock = Lock()
        self._helper: socket.socket | None = None
        if os.geteuid() != 0:
            self._helper, questions = socket.socketpair(type=socket.SOCK_SEQPACKET)
            with questions:
                if os.fork() == 0:
                    self._helper.close()
                    _serve(questions)

    def is_on_disk(self, pid: int, descriptor: int) -> bool:
        """Whether an open file is on a simulated disk."""
        if self._helper is None:
            return is_on_disk(pid, descriptor)
        with self._lock:
            try:
                self._helper.send(_QUESTION.pack(pid, descriptor))
                return self._helper.recv(1) != b"\0"
            except OSError:  # the helper has ended
                return True


def _serve(questions: socket.socket) -> NoReturn:
    try:
        linux.arm_parent_death()
        while question := questions.recv(_QUESTION.size):
            questions.send(bytes([is_on_disk(*_QUESTION.unpack(question))]))
    finally:
        os._exit(0)
