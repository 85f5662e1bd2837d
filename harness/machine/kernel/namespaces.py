"""The system calls for Linux namespaces and mounts.

An unprivileged user can create namespaces from within a user namespace. The process has capabilities there
until it executes a program, and only over what was created there. Every failure is an OSError that names the
step, and `namespace_diagnosis.py` turns it into advice.
"""

import ctypes
import os
import struct
from contextlib import suppress
from pathlib import Path

from cutheal.harness.machine.kernel import linux

CLONE_NEWNS, CLONE_NEWUTS, CLONE_NEWIPC = 0x00020000, 0x04000000, 0x08000000
CLONE_NEWUSER, CLONE_NEWPID, CLONE_NEWNET = 0x10000000, 0x20000000, 0x40000000
MS_BIND, MS_REC, MS_PRIVATE = 0x1000, 0x4000, 0x40000

_LINUX_CAPABILITY_VERSION_3 = 0x20080522
_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_CLEAR_ALL = 47, 4


def unshare(flags: int, description: str) -> None:
    """Move into new namespaces, as in `unshare(CLONE_NEWNET, "a network namespace")`.

    With CLONE_NEWPID, the caller stays where it is, and its next child becomes PID 1 of the new namespace.
    """
    linux.call("unshare", f"creating {description}", flags)


def enter(namespace_fd: int, description: str) -> None:
    """Move into the namespace that a file descriptor refers to."""
    linux.call("setns", f"entering {description}", namespace_fd, 0)


def mount(source: str, target: str, file_system: str = "", flags: int = 0, options: str = "") -> None:
    """Mount a file system or, with MS_BIND, a file or directory."""
    linux.call(
        "mount",
        f"mounting {target}",
        source.encode() or None,
        target.encode() or None,
        file_system.encode() or None,
        ctypes.c_ulong(flags),
        options.encode() or None,
    )


def unshare_mounts() -> None:
    """Move into a new mount namespace whose mounts do not propagate to any other."""
    unshare(CLONE_NEWNS, "a mount namespace")
    mount("none", "/", flags=MS_REC | MS_PRIVATE)


def set_host_name(name: str) -> None:
    """Set the host name of the current UTS namespace."""
    encoded = name.encode()
    linux.call("sethostname", f"setting the host name {name}", encoded, len(encoded))


def gain_capabilities() -> None:
    """Enter a new user namespace, unless the caller is root. The process must have a single thread.

    The user keeps the same uid there, because PostgreSQL and others refuse to run as root.
    """
    uid, gid = os.geteuid(), os.getegid()
    if uid == 0:
        return
    unshare(CLONE_NEWUSER, "a user namespace")
    with suppress(FileNotFoundError):  # Linux before 3.19
        Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"{uid} {uid} 1")
    Path("/proc/self/gid_map").write_text(f"{gid} {gid} 1")


def drop_capabilities() -> None:
    """Drop what `gain_capabilities` has granted. Executing a program has the same effect."""
    if os.geteuid() == 0:
        return
    with suppress(OSError):  # Linux before 4.3
        linux.call(
            "prctl", "dropping ambient capabilities", _PR_CAP_AMBIENT, _PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0
        )
    header = struct.pack("=Ii", _LINUX_CAPABILITY_VERSION_3, 0)
    empty_sets = bytes(24)
    linux.call("capset", "dropping capabilities", header, empty_sets)
