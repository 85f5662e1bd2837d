"""Runs pytest as an ordinary user under Yama's `ptrace_scope=1`, as on Ubuntu.

    python -m tests.machine.yama                      run guest_checks.py
    python -m tests.machine.yama PYTEST_ARGUMENT...   run other tests

Many kernels have no Yama, and its scope is a setting of the whole machine. So this boots Debian's packaged
kernel in QEMU, with software emulation and without a network. The guest sees this machine's files read-only.
It needs Debian 12 and `qemu-system-x86`, but not root. The kernel is unpacked, not installed.
"""

import re
import shlex
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Timer

from cutheal.harness.machine.deterministic import kernel
from cutheal.harness.machine.kernel import linux

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
QEMU = "qemu-system-x86_64"
TIMEOUT_S = 1800
NOBODY = 65534
EXIT_STATUS = re.compile(r"guest exit status: (\d+)")

MODULES = (
    "*/drivers/virtio/*",
    "*/net/9p/*",
    "*/fs/9p/*",
    "*/fs/fscache/*",
    "*/fs/netfs/*",
    "*/fs/overlayfs/*",
    "*/fs/fuse/*",
    "*/drivers/net/tun.ko",
    "*/net/ipv4/*_diag.ko",
)
"""The kernel modules that `guest_init.sh` loads, and their dependencies."""


def unpack_package(package: str, directory: Path, members: tuple[str, ...]) -> None:
    """Download a Debian package, and extract the files that match the patterns."""
    with TemporaryDirectory() as download:
        result = subprocess.run(
            ["apt-get", "download", package], cwd=download, capture_output=True, text=True, check=False
        )
        if result.returncode != 0:
            sys.exit(f"cannot download {package}; run `sudo apt-get update`\n{result.stderr}")
        (archive,) = Path(download).glob("*.deb")
        with subprocess.Popen(["dpkg-deb", "--fsys-tarfile", archive], stdout=subprocess.PIPE) as files:
            subprocess.run(
                ["tar", "-x", "--wildcards", *members], cwd=directory, stdin=files.stdout, check=True
            )


def kernel_package() -> str:
    """Return the name of the package with Debian's current kernel."""
    dependencies = subprocess.check_output(["apt-cache", "depends", "linux-image-amd64"], text=True)
    return re.findall(r"Depends: (linux-image-\S+)", dependencies)[0]


def job_script(pytest_arguments: list[str]) -> str:
    """Return the shell script that runs pytest in the guest."""
    environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/run", "TMPDIR": "/dev/shm"}
    environment["HYPOTHESIS_STORAGE_DIRECTORY"] = "/run/hypothesis"
    needed = [ROOT, Path(sys.executable), Path(sys.executable).resolve()]
    with suppress(kernel.NoKernel):
        environment[kernel.VARIABLE] = str(kernel.find_kernel())
        needed.append(kernel.find_kernel())
    ancestors = {directory for path in needed for directory in (path, *path.parents) if directory.is_dir()}
    as_nobody = ["/usr/bin/setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
    variables = [f"{name}={value}" for name, value in environment.items()]
    pytest = [sys.executable, "-m", "pytest", "-o", "cache_dir=/run/pytest_cache", "--color=no"]
    commands = [
        ["chmod", "o+rx", *map(str, sorted(ancestors))],  # This changes only the guest's copy.
        ["cd", str(ROOT)],
        [*as_nobody, "/usr/bin/env", "-i", *variables, *pytest, *pytest_arguments],
    ]
    return " && ".join(map(shlex.join, commands))


def build_guest(directory: Path, pytest_arguments: list[str]) -> tuple[Path, Path]:
    """Return the paths of a kernel and of an initramfs that runs pytest."""
    tree = directory / "initramfs"
    tree.mkdir()
    unpack_package("busybox-static", tree, ("./bin/busybox",))
    unpack_package(kernel_package(), tree, ("./boot/vmlinuz-*", *MODULES))
    image = next(tree.glob("boot/vmlinuz-*")).rename(directory / "vmlinuz")
    shutil.copyfile(HERE / "guest_init.sh", tree / "init")
    (tree / "init").chmod(0o755)
    (tree / "job.sh").write_text(job_script(pytest_arguments))
    names = "".join(f"{path.relative_to(tree)}\n" for path in sorted(tree.rglob("*")))
    initramfs = directory / "initramfs.cpio"
    cpio = [tree / "bin/busybox", "cpio", "-o", "-H", "newc"]
    initramfs.write_bytes(subprocess.check_output(cpio, cwd=tree, input=names.encode()))
    return image, initramfs


def run_guest(image: Path, initramfs: Path) -> int:
    """Boot the guest and copy its console to stdout. Return the exit status of its job."""
    command = [QEMU, "-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot", "-nic", "none"]
    command += ["-accel", "tcg", "-cpu", "Westmere", "-m", "2G"]
    # The guest's clock counts instructions, so that neither emulation nor a busy host expires its timeouts.
    command += ["-icount", "shift=0"]
    command += ["-kernel", str(image), "-initrd", str(initramfs)]
    command += ["-append", "console=ttyS0 loglevel=1 panic=-1 mitigations=off"]
    command += ["-virtfs", "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap"]
    status = None
    with subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        errors="replace",
        preexec_fn=linux.arm_parent_death,  # noqa: PLW1509
    ) as qemu:
        watchdog = Timer(TIMEOUT_S, qemu.kill)
        watchdog.start()
        try:
            for line in qemu.stdout:
                print(line, end="", flush=True)
                if match := EXIT_STATUS.search(line):
                    status = int(match[1])
        finally:
            watchdog.cancel()
            qemu.kill()
    if status is None:
        sys.exit(f"the guest crashed, or did not finish within {TIMEOUT_S} s")
    return status


def main(pytest_arguments: list[str]) -> int:
    if not (shutil.which(QEMU) and shutil.which("apt-get")):
        sys.exit("this needs Debian 12 and QEMU; run `sudo apt-get install qemu-system-x86`")
    default_arguments = ["-v", "--noconftest", "-p", "no:hypothesispytest", str(HERE / "guest_checks.py")]
    with TemporaryDirectory() as directory:
        return run_guest(*build_guest(Path(directory), pytest_arguments or default_arguments))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
