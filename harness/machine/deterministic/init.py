"""PID 1 of the guest in a deterministic run: sets up the system, runs one job, and powers off.

python -P -m cutheal.harness.machine.deterministic.init JOB_DIRECTORY
"""

import fcntl
import os
import socket
import stat
import struct
import subprocess
import sys
import traceback
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import json

from cutheal.harness.machine.deterministic.kernel import (
    GUEST_JOB_DIRECTORY,
    INSIDE,
    JOB_FILE,
    STATUS_FILE,
    Job,
)
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.kernel.namespaces import MS_BIND, mount, set_host_name

OVERLAY_STAGING = Path("/run")
"""Where the overlay is assembled. It exists on every host, and the guest needs nothing in it."""

EMPTY_IN_GUEST = ("/run", "/dev/shm", "/tmp", "/var/tmp")
"""Directories that start empty in the guest, because their content on the host differs between runs."""

LINUX_REBOOT_CMD_POWER_OFF = 0x4321FEDC
MNT_DETACH = 2
SIOCSIFFLAGS = 0x8914
IFF_UP = 0x1
IFF_RUNNING = 0x40
TUN_DEVICE = os.makedev(10, 200)
WORLD_WRITABLE = 0o666


def main(directory: Path) -> None:
    """Run the job in a directory of the host, and power off. This function does not return."""
    try:
        job = json.decode((directory / JOB_FILE).read_bytes(), type=Job)
        switch_to_overlay_root()
        set_up_system(job, {GUEST_JOB_DIRECTORY: str(directory)} | {shared: shared for shared in job.shared})
        status = run_job(job)
        Path(GUEST_JOB_DIRECTORY, STATUS_FILE).write_text(str(status))
    except BaseException:  # noqa: BLE001 - if PID 1 exits, the kernel panics and the traceback is lost
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os.sync()
        linux.call("reboot", "powering off the guest", LINUX_REBOOT_CMD_POWER_OFF)


def switch_to_overlay_root() -> None:
    """Switch to an overlay of the host's files, whose writable layer is in memory."""
    mount("stage", str(OVERLAY_STAGING), "tmpfs")
    upper, work, root = (OVERLAY_STAGING / name for name in ("upper", "work", "root"))
    for path in (upper, work, root):
        path.mkdir()
    mount("files", str(root), "overlay", options=f"lowerdir=/,upperdir={upper},workdir={work}")
    os.chdir(root)
    linux.call("pivot_root", "switching to the overlay root", b".", b".")
    linux.call("umount2", "detaching the old root", b".", MNT_DETACH)
    os.chdir("/")


def set_up_system(job: Job, shared: Mapping[str, str]) -> None:
    """Set up file systems, devices and loopback. `shared` maps guest paths to host directories."""
    kept = open_directories_below(EMPTY_IN_GUEST, job.needed)  # before the new /dev hides /dev/shm
    for kind, mount_point in (("proc", "/proc"), ("sysfs", "/sys"), ("devtmpfs", "/dev")):
        mount(kind, mount_point, kind)
    for mount_point in ("/dev/shm", "/dev/pts", "/dev/net"):
        Path(mount_point).mkdir(exist_ok=True)
    mount("devpts", "/dev/pts", "devpts", options="ptmxmode=0666")
    mount_empty(EMPTY_IN_GUEST, kept)
    for name, target in (("fd", ""), ("stdin", "/0"), ("stdout", "/1"), ("stderr", "/2")):
        with suppress(FileExistsError):
            Path("/dev", name).symlink_to(f"/proc/self/fd{target}")
    if not (tun := Path("/dev/net/tun")).exists():
        os.mknod(tun, stat.S_IFCHR | WORLD_WRITABLE, TUN_DEVICE)
    for device in ("null", "zero", "full", "random", "urandom", "tty", "ptmx", "fuse", "net/tun"):
        with suppress(FileNotFoundError):
            Path("/dev", device).chmod(WORLD_WRITABLE)
    for guest_path, host_path in shared.items():
        Path(guest_path).mkdir(parents=True, exist_ok=True)
        mount("outside", guest_path, "hostfs", options=host_path)
    set_host_name("exact")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP | IFF_RUNNING))


def open_directories_below(mount_points: Collection[str], needed: Collection[str]) -> dict[str, int]:
    """Open each needed directory that is below one of the mount points, before a mount hides it."""
    hidden = [
        directory
        for directory in needed
        if any(Path(directory).is_relative_to(mount_point) for mount_point in mount_points)
    ]
    return {directory: os.open(directory, os.O_PATH) for directory in sorted(hidden)}  # type: ignore[attr-defined, unused-ignore]


def mount_empty(mount_points: Collection[str], opened: Mapping[str, int]) -> None:
    """Mount an empty tmpfs on each mount point, and bind the opened directories back at their paths."""
    for mount_point in sorted(mount_points):
        mount("fresh", mount_point, "tmpfs", options="mode=1777")
    for directory, descriptor in opened.items():
        Path(directory).mkdir(parents=True, exist_ok=True)
        mount(f"/proc/self/fd/{descriptor}", directory, flags=MS_BIND)
        os.close(descriptor)


def run_job(job: Job) -> int:
    """Run the job and return its exit status. Meanwhile reap orphans, as PID 1 must."""
    owner = Path(GUEST_JOB_DIRECTORY).stat()  # the user who started the run on the host
    process = subprocess.Popen(
        job.argv,
        cwd=job.cwd,
        env=job.environment | {INSIDE: GUEST_JOB_DIRECTORY, "TMPDIR": "/tmp"},  # the path may appear in logs
        user=owner.st_uid,
        group=owner.st_gid,
        extra_groups=[],
    )
    while True:
        pid, status = os.wait()
        if pid == process.pid:
            return os.waitstatus_to_exitcode(status)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
