"""Mounts a simulated disk for a node, and passes the mount to the disk's process.

The kernel requires /dev/fuse to be opened in the user namespace that mounts it, but any process may serve the
descriptor. So the node's own process mounts the disk, and sends the descriptor over a Unix socket.
"""

import os
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from pathlib import Path

from cutheal.harness.machine.containers.engine import Engine, EngineRefused
from cutheal.harness.machine.disks.open_files import SOURCE
from cutheal.harness.machine.disks.sync_interception import install_sync_filter
from cutheal.harness.machine.kernel import linux, namespaces
from cutheal.harness.machine.kernel.namespace_diagnosis import Diagnosis, try_in_child
from cutheal.harness.machine.sockets import destination_watch
from cutheal.harness.machine.sockets.socket_paths import short_socket_path

DEVICE = "/dev/fuse"

# The message that carries a descriptor starts with one of these, and the disk's process responds with ACK.
FUSE_FD, SECCOMP_FD = b"mount", b"syncs"
ACK = b"served"

_MS_NOSUID, _MS_NODEV = 2, 4
_MNT_DETACH = 2


def mount_disk(mount_point: Path) -> int:
    """Mount a FUSE file system, and return the descriptor on which it must be served.

    The caller must be root, or have its own user and mount namespaces. Any access to the mount point blocks
    until the descriptor is served.

    Raises:
        OSError: The message names the step that failed.

    Example:
        `send_to_server(mount_disk(Path("data")), Path("disk.sock"))`
    """
    fuse_fd = os.open(DEVICE, os.O_RDWR)
    owner = f"user_id={os.getuid()},group_id={os.getgid()}"
    options = f"fd={fuse_fd},rootmode=40000,{owner},default_permissions,allow_other"
    try:
        namespaces.mount(SOURCE, str(mount_point), "fuse", _MS_NOSUID | _MS_NODEV, options)
    except OSError:
        os.close(fuse_fd)
        raise
    return fuse_fd


def send_to_server(fd: int, server_socket: Path, kind: bytes = FUSE_FD, path: str = "") -> None:
    """Pass a descriptor to the disk's process, and close it here. Raises OSError if that process is gone."""
    with socket.socket(socket.AF_UNIX) as server, short_socket_path(server_socket) as socket_path:
        try:
            server.connect(socket_path)
            message = b"%s %d %d %s" % (kind, os.getuid(), os.getgid(), os.fsencode(path))
            socket.send_fds(server, [message], [fd])
            if server.recv(len(ACK)) != ACK:
                raise ConnectionError(f"the disk's process at {server_socket} did not accept the descriptor")
        finally:
            os.close(fd)


def diagnose_fuse() -> Diagnosis | None:
    """Mount a disk as a trial. Return why that fails, or None if it works."""

    def mount() -> None:
        namespaces.unshare_mounts()
        os.close(mount_disk(Path("/proc")))  # any directory will do, because the namespace ends at once

    return try_in_child(mount, Path(DEVICE))


def attach(mount_point: str, server_socket: str) -> None:
    """Mount the disk whose process listens on this Unix socket."""
    send_to_server(mount_disk(Path(mount_point)), Path(server_socket))


def attach_and_watch_syncs(mount_point: str, server_socket: str, destinations: str | None = None) -> None:
    """Mount a disk for this process and its descendants, and report their `sync()` calls to it."""
    attach(mount_point, server_socket)
    watch_syncs(server_socket, destinations)


def watch_syncs(server_socket: str, destinations: str | None = None) -> None:
    """Report the `sync()` and `syncfs()` calls of this process and its descendants to a disk.

    A process can have only one seccomp listener, so the disk also keeps the record of its `destinations`.
    """
    try:
        if destinations is None:
            send_to_server(install_sync_filter(), Path(server_socket), SECCOMP_FD)
            return
        with ThreadPoolExecutor(1) as unfiltered:  # The filter would suspend the call that passes it on.
            unfiltered.submit(os.getpid).result()
            listener = install_sync_filter(destination_watch.RULES)
            unfiltered.submit(
                send_to_server, listener, Path(server_socket), SECCOMP_FD, destinations
            ).result()
    except OSError as error:
        if destinations:
            destination_watch.DestinationRecord(destinations).add(f"{destination_watch.UNSUPPORTED} {error}")
        warning = f"cutheal: sync() has no effect on this simulated disk, but fsync() works: {error}"
        print(warning, flush=True)  # noqa: T201 - stdout is the node's log


@cache
def can_attach_for(engine: Engine) -> bool:
    """Whether this user can mount a disk where the engine's containers can use it as a volume.

    Root can mount in the engine's own mount namespace. Rootless Podman has one user and mount namespace for
    all containers, which `podman unshare` enters. Docker and a remote Podman have no such command.
    """
    try:
        return os.geteuid() == 0 or engine.output_of("unshare", "echo", "here") == "here"
    except EngineRefused:
        return False


def attach_for(engine: Engine, mount_point: str, server_socket: str) -> None:
    """Create a mount point, and mount a disk there for an engine. Raises OSError or EngineRefused."""
    Path(mount_point).mkdir(exist_ok=True)
    if os.geteuid() == 0:
        attach(mount_point, server_socket)
    else:
        module = "cutheal.harness.machine.disks.mount"
        engine.output_of("unshare", sys.executable, "-P", "-m", module, mount_point, server_socket)


def detach(mount_point: str) -> None:
    """Unmount a disk lazily, and remove its mount point. Containers that already use the disk keep it.

    Removing the directory also detaches what is mounted on it in other mount namespaces.
    """
    with suppress(OSError):  # it is not mounted in this namespace, or not any longer
        linux.call("umount2", "unmounting a disk", os.fsencode(mount_point), _MNT_DETACH)
    with suppress(OSError):
        Path(mount_point).rmdir()


if __name__ == "__main__":
    attach(*sys.argv[1:])
