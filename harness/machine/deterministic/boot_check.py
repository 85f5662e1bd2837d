"""Boots the kernel for deterministic runs once, and explains why that fails."""

import re
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic

from cutheal.harness.machine.clocks.yama import ptrace_advice
from cutheal.harness.machine.deterministic import kernel
from cutheal.harness.machine.kernel.namespace_diagnosis import Diagnosis

BOOT_TIMEOUT_S = 120.0

_EXPECTED_STATUS = 42
"""An unusual exit status, which proves that the program has run."""

_ERROR_LINE = re.compile(r"^.*(?:fail|error|panic|not found).*$", re.IGNORECASE | re.MULTILINE)
_TIMESTAMP = re.compile(r"^\[[ \d.]+\] ")


def boot_problem() -> Diagnosis | None:
    """Run a program in a new guest. Return what went wrong, or None. Raises NoKernel."""
    argv = (sys.executable, "-I", "-S", "-c", f"raise SystemExit({_EXPECTED_STATUS})")
    job = kernel.Job(argv=argv, cwd="/", environment={}, shared=(), needed=kernel.required_directories())
    deadline_s = monotonic() + BOOT_TIMEOUT_S
    try:
        with TemporaryDirectory(prefix="cutheal_boot_") as directory:
            console_path = Path(directory, "console")
            with console_path.open("wb") as console:
                status = kernel.run(job, 1, Path(directory), console, lambda: monotonic() < deadline_s)
            output = console_path.read_text(errors="replace")
    except OSError as error:
        return Diagnosis(f"cannot start it: {error}", _rebuild_advice())
    if status == _EXPECTED_STATUS:
        return None
    if monotonic() >= deadline_s:
        return Diagnosis(
            f"it did not finish within {BOOT_TIMEOUT_S:g} s", "stop other programs and try again"
        )
    return _diagnose(output)


def _diagnose(output: str) -> Diagnosis:
    """Explain the console output of a boot that failed."""
    if "set fp regs failed" in output:
        problem = "it cannot restore the floating-point registers of this CPU, as happens with AMX"
        return Diagnosis(problem, f"this kernel lacks the current patches: {_rebuild_advice()}")
    if unsupported := re.search(r"this CPU has unsupported XSAVE components.*", output):
        return Diagnosis(unsupported[0].strip(), "use another machine, and report the model of this CPU")
    if noexec := re.search(r"(\S+) must be not mounted noexec", output):
        return Diagnosis(
            f"it keeps its memory in {noexec[1]}, which is mounted noexec",
            f"run `sudo mount -o remount,exec {noexec[1]}`, or start the container with "
            f"`--tmpfs {noexec[1]}:exec,size={kernel.MEMORY}`",
        )
    if re.search(r"ptrace: (Operation not permitted|Permission denied)", output):
        return Diagnosis("it may not use ptrace", ptrace_advice())
    lines = _ERROR_LINE.findall(output)[:1] or output.strip().splitlines()[-1:]
    problem = _TIMESTAMP.sub("", lines[0].strip()) if lines else "it exited without any output"
    return Diagnosis(problem, _rebuild_advice())


def _rebuild_advice() -> str:
    path = kernel.find_kernel()
    first_step = f"remove {path}" if path == kernel.cached_kernel() else f"unset ${kernel.VARIABLE}"
    return f"{first_step} and run `{kernel.INSTALL_COMMAND}`"
