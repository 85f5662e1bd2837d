"""Runs Python code on a simulated disk.

Run it with `python -m tests.machine.disks.run_on_disk UID MOUNT_POINT SOCKET CODE`.

The mount is in a new mount namespace, so it ends with the process.
"""

import os
import stat
import sys
import tempfile
from pathlib import Path

from cutheal.harness.machine.disks.mount import DEVICE, attach_and_watch_syncs
from cutheal.harness.machine.kernel import namespaces
from tests.doubles.forked import become_user


def make_fuse_accessible() -> None:
    """Make /dev/fuse accessible to all users, as most distributions do, in a new mount namespace only."""
    namespaces.unshare_mounts()
    with tempfile.TemporaryDirectory() as directory:
        device = Path(directory, "fuse")
        os.mknod(device, stat.S_IFCHR, Path(DEVICE).stat().st_rdev)
        device.chmod(0o666)
        namespaces.mount(str(device), DEVICE, flags=namespaces.MS_BIND)


if __name__ == "__main__":
    uid, mount_point, server_socket, code = sys.argv[1:]
    if int(uid):
        if os.getuid() == 0:
            make_fuse_accessible()
        become_user(int(uid))
        namespaces.gain_capabilities()
    namespaces.unshare_mounts()
    attach_and_watch_syncs(mount_point, server_socket)
    os.chdir(mount_point)
    exec(code, {"__name__": "__main__"})
