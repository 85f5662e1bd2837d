"""Builds the User Mode Linux kernel for deterministic runs, in a directory that survives an interruption.

The download and the patched source tree get their final names only when they are complete, and make tracks
the compilation itself. A later build therefore resumes at the first unfinished step.
"""

import fcntl
import os
import re
import shutil
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from time import monotonic

from cutheal.harness.machine.builds import BuildFailed, OnProgress
from cutheal.harness.machine.deterministic.build_step import BuildStalled, StepRunner
from cutheal.harness.machine.deterministic.kernel import CONFIG, INSTALL_COMMAND, patch_series
from cutheal.harness.machine.deterministic.linux_source import (
    DEBIAN_PACKAGE,
    KERNEL_ORG_URL,
    install_command_for,
)

INSTALLED_ARCHIVE = Path("/usr/src") / f"{DEBIAN_PACKAGE}.tar.xz"
REQUIRED_TOOLS = ("gcc", "make", "flex", "bison", "bc", "patch", "tar", "xz")
KERNEL_ORG_HINT = f"build from kernel.org's archive with `{install_command_for(KERNEL_ORG_URL)}`"

REPRODUCIBLE_BUILD = {
    "KBUILD_BUILD_TIMESTAMP": "0",
    "KBUILD_BUILD_USER": "cutheal",
    "KBUILD_BUILD_HOST": "exact",
    "KBUILD_BUILD_VERSION": "1",
}
"""Pins the kernel's version string, which programs can read and which the kernel mixes into its entropy."""

EXPECTED_OBJECT_FILES = 730
"""Roughly how many C files the configuration compiles. Only the progress display uses it."""

PROGRESS_INTERVAL_S = 15.0
COMPILER_LINE = re.compile(r"\s+CC\s+(\S+\.o)")


class Progress:
    """Reports the current step at regular intervals, with the number of files that have been compiled."""

    def __init__(self, report: OnProgress) -> None:
        self._report = report
        self._step = ""
        self._step_started_s = self._reported_s = monotonic()
        self._compiled: set[str] = set()

    def begin(self, step: str, compiled: Iterable[str] = ()) -> None:
        """Announce a step, and count on from the object files that an interrupted build has left."""
        self._step = step
        self._compiled = set(compiled)
        self._step_started_s = self._reported_s = monotonic()
        self._report(step)

    def record(self, line: str) -> None:
        """Count the object file that a line of build output names."""
        self._compiled.update(COMPILER_LINE.findall(line))

    def report_if_due(self) -> None:
        """Report the state of the current step, unless the last report is recent."""
        if monotonic() - self._reported_s < PROGRESS_INTERVAL_S:
            return
        self._reported_s = monotonic()
        status = f"{self._reported_s - self._step_started_s:.0f} s"
        if self._compiled:
            total = max(EXPECTED_OBJECT_FILES, len(self._compiled))
            status = f"{len(self._compiled)} of about {total} files, {status}"
        self._report(f"{self._step}: {status}")


class KernelBuild:
    """The steps of one build, in a locked directory that may hold the results of an interrupted build."""

    def __init__(self, directory: Path, lock_fd: int, report: OnProgress) -> None:
        self._directory = directory
        self._tree = directory / "linux"
        self._report = report
        self._progress = Progress(report)
        self._steps = StepRunner(
            environment={**os.environ, **REPRODUCIBLE_BUILD, "ARCH": "um", "LC_ALL": "C"},
            lock_fd=lock_fd,
            on_line=self._progress.record,
            on_poll=self._progress.report_if_due,
        )

    def run(self, get_archive: Callable[[], Path]) -> Path:
        """Build the kernel and return its path. `get_archive` is called only if the source is needed."""
        _require_tools()
        if self._tree.exists():
            self._report(f"resuming the interrupted build in {self._directory}")
            try:
                return self._compile()
            except BuildStalled:
                raise
            except BuildFailed as error:
                # A crash can leave a truncated file that make considers up to date.
                self._report(f"{error}\nThe resumed build failed; starting again from the source archive.")
                self._discard_tree()
        self._unpack(get_archive())
        return self._compile()

    def debian_archive(self) -> Path:
        """Return the source archive from Debian's package, which is downloaded unless it is installed."""
        if INSTALLED_ARCHIVE.exists():
            return INSTALLED_ARCHIVE
        archive = self._directory / INSTALLED_ARCHIVE.name
        if archive.exists():
            return archive
        if shutil.which("apt-get") is None:
            raise BuildFailed(f"cannot download {DEBIAN_PACKAGE} without apt-get; {KERNEL_ORG_HINT}")
        download = self._directory / "download"
        download.mkdir(exist_ok=True)
        self._progress.begin(f"downloading the Debian package {DEBIAN_PACKAGE} (140 MB)")
        try:
            self._steps.run(["apt-get", "download", DEBIAN_PACKAGE], download)
        except BuildFailed as error:
            raise BuildFailed(f"{error}\nRun `sudo apt-get update`, or {KERNEL_ORG_HINT}") from error
        # An interrupted download of an older version may still be in the directory.
        package = max(download.glob(f"{DEBIAN_PACKAGE}_*.deb"), key=lambda path: path.stat().st_ctime_ns)
        self._steps.run(["dpkg-deb", "--extract", str(package), "."], download)
        (download / INSTALLED_ARCHIVE.relative_to("/")).rename(archive)
        shutil.rmtree(download)
        return archive

    def _unpack(self, archive: Path) -> None:
        self._progress.begin(f"unpacking {archive.name}")
        partial_tree = self._tree.with_suffix(".partial")
        shutil.rmtree(partial_tree, ignore_errors=True)
        partial_tree.mkdir()
        self._steps.run(["tar", "-xf", str(archive), "--strip-components=1"], partial_tree)
        for patch in patch_series():
            try:
                # Without these options, patch asks questions on the terminal if a file is missing.
                self._steps.run(["patch", "-p1", "--batch", "--forward", "--input", str(patch)], partial_tree)
            except BuildFailed as error:
                raise BuildFailed(f"{error}\n{patch.name} needs Linux 6.1; {KERNEL_ORG_HINT}") from error
        shutil.copyfile(CONFIG, partial_tree / ".config")
        partial_tree.rename(self._tree)

    def _compile(self) -> Path:
        compiled = (str(path.relative_to(self._tree)) for path in self._tree.rglob("*.o"))
        self._progress.begin("compiling the kernel", compiled)
        self._steps.run(["make", "olddefconfig"], self._tree)
        self._steps.run(["make", "vmlinux", f"-j{len(os.sched_getaffinity(0))}"], self._tree)  # type: ignore[attr-defined, unused-ignore]
        return self._tree / "vmlinux"

    def _discard_tree(self) -> None:
        """Rename the tree, so that an interruption never leaves part of it under its final name."""
        partial_tree = self._tree.with_suffix(".partial")
        shutil.rmtree(partial_tree, ignore_errors=True)
        self._tree.rename(partial_tree)


@contextmanager
def resumable_build(target: Path, source_id: str, report: OnProgress) -> Iterator[tuple[KernelBuild, Path]]:
    """Lock the build directory for a kernel, and yield the build and its directory.

    The directory is removed if the block succeeds. Otherwise it is kept for the next attempt.

    Args:
        target: Where the kernel will be installed.
        source_id: Identifies the source archive. A build is resumed only from the same source.
        report: Called with each progress message.

    """
    target.parent.mkdir(parents=True, exist_ok=True)
    with (target.parent / "build.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            report(f"waiting for another `{INSTALL_COMMAND}` to finish")
            fcntl.flock(lock, fcntl.LOCK_EX)
        root = _build_root(target)
        directory = root / _short_hash(source_id)
        directory.mkdir(exist_ok=True)
        try:
            yield KernelBuild(directory, lock.fileno(), report), directory
        except SystemExit, KeyboardInterrupt:
            report(f"interrupted; run the same command again to resume the build in {directory}")
            raise
        shutil.rmtree(root, ignore_errors=True)


def _build_root(target: Path) -> Path:
    """Create and return the private directory that holds the unfinished builds of a kernel."""
    root = target.parent.resolve() / "build"
    if re.search(r"[\s:]", str(root)):  # Linux refuses to build in a path with a space or a colon.
        root = Path(tempfile.gettempdir(), f"cutheal_kernel_{_short_hash(str(root))}")
    root.mkdir(mode=0o700, exist_ok=True)
    if root.lstat().st_uid != os.getuid():
        raise BuildFailed(f"the build directory {root} belongs to another user; remove it and try again")
    return root


def _short_hash(text: str) -> str:
    return sha256(os.fsencode(text)).hexdigest()[:12]


def _require_tools() -> None:
    missing = [tool for tool in REQUIRED_TOOLS if shutil.which(tool) is None]
    if missing:
        packages = " ".join("xz-utils" if tool == "xz" else tool for tool in missing)
        raise BuildFailed(
            f"building the kernel needs {', '.join(missing)}; on Debian or Ubuntu, run "
            f"`sudo apt-get install {packages} libc6-dev`"
        )
