"""Intercepts `sync()` and `syncfs()` with a seccomp user notification, because FUSE does not report them.

The filter suspends these two system calls until the disk's process has synced. Other calls are not slowed
down, because the kernel caches the filter's verdict for them. Installing the filter does not require root.
"""

import errno
import json
import os
import select
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Any

from cutheal.harness.machine.kernel import seccomp
from cutheal.harness.machine.sockets.destination_watch import DestinationRecord

_SYSCALL_NAMES = ["sync", "syncfs"]
_PODMAN_PROFILES = [Path(directory, "containers/seccomp.json") for directory in ("/etc", "/usr/share")]
"""Podman uses the first of these that exists."""
_ALLOW_ALL_PROFILE = '{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": []}'
_SUN_PATH_BYTES_MAX = 107


def sync_warning(server_socket: str, *, is_podman: bool) -> str | None:
    """Return a warning if a container's `sync()` calls cannot be reported to the disk at this Unix socket."""
    if not is_podman:
        return "Docker does not report sync() calls to the disk; call node.disk.sync() instead"
    if len(os.fsencode(server_socket)) > _SUN_PATH_BYTES_MAX:
        return "the disk's path is too long for Podman to report sync() calls; call node.disk.sync() instead"
    return None


def podman_profile(server_socket: str) -> dict[str, Any]:
    """Return Podman's seccomp profile, changed to report both calls to the disk at this Unix socket."""
    path = next((path for path in _PODMAN_PROFILES if path.exists()), None)
    profile: dict[str, Any] = json.loads(path.read_text(encoding="utf-8") if path else _ALLOW_ALL_PROFILE)
    for rule in profile["syscalls"]:
        rule["names"] = [name for name in rule["names"] if name not in _SYSCALL_NAMES]
    profile["syscalls"].append({"names": _SYSCALL_NAMES, "action": "SCMP_ACT_NOTIFY"})
    return profile | {"listenerPath": server_socket}


def install_sync_filter(other_rules: Sequence[seccomp.CallFilter] = ()) -> int:
    """Install the filter for this process and its descendants, and return its listener descriptor.

    Raises:
        OSError: The kernel or the architecture does not support it, or the process already has a listener.
    """
    try:
        rules = [*map(seccomp.CallFilter, _SYSCALL_NAMES), *other_rules]
        return seccomp.install_filter(rules, defers_signals=bool(other_rules))
    except OSError as error:
        raise OSError(error.errno, f"cannot intercept sync(): {error.strerror}") from None


def supervise(
    listener: int,
    sync: Callable[[], None],
    is_on_disk: Callable[[int, int], bool],
    record: DestinationRecord | None = None,
) -> None:
    """Call `sync` for each intercepted call, until all processes with the filter have exited.

    If `sync` raises OSError, the system call fails with it. A `syncfs` counts only if `is_on_disk(pid, fd)`.
    The calls of the filter's other rules go to `record`.
    """
    poller = select.poll()
    poller.register(listener, select.POLLIN)
    while True:
        ((_, events),) = poller.poll()
        if events & (select.POLLHUP | select.POLLERR):
            break
        with suppress(OSError):  # the calling process was killed
            call = seccomp.Notification(listener)
            if record is None:
                _handle_sync(call, sync, is_on_disk)
            elif call.syscall in _SYSCALL_NAMES:  # A slow sync must not hold up connections.
                Thread(target=_handle_sync, args=(call, sync, is_on_disk), name="sync", daemon=True).start()
            else:
                record.examine(call)
    os.close(listener)


def _handle_sync(
    call: seccomp.Notification, sync: Callable[[], None], is_on_disk: Callable[[int, int], bool]
) -> None:
    if call.syscall == "sync" or is_on_disk(call.thread_id, call.int_argument(0)):
        try:
            sync()
        except OSError as error:
            call.finish(error.errno or errno.EIO)
            return
    call.proceed()
