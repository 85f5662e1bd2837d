"""The kernel boots on CPUs with large register sets, and `cutheal doctor` names the cause if it does not."""

import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from cutheal.harness.cli.commands.doctor.finding import FindingState
from cutheal.harness.cli.commands.doctor.tools import check_deterministic_kernel
from cutheal.harness.machine.deterministic import boot_check, kernel

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(kernel.platform_problem() is not None, reason=kernel.platform_problem() or ""),
]
needs_gcc = pytest.mark.skipif(shutil.which("gcc") is None, reason="needs gcc")

HERE = Path(__file__).parent


@pytest.fixture
def use_script_as_kernel(tmp_path, monkeypatch):
    """Run a shell script in place of the kernel."""

    def use(body):
        script = tmp_path / "kernel"
        script.write_text(f"#!/bin/sh\n{body}\n")
        script.chmod(0o755)
        monkeypatch.setenv(kernel.VARIABLE, str(script))
        return script

    return use


@pytest.fixture
def emulate_amx(kernel_path, use_script_as_kernel, tmp_path):
    """Make the real kernel see the ptrace interface of a CPU with AMX."""

    def emulate(extra_components=0):
        library = tmp_path / "amx_host.so"
        options = ["-shared", "-fPIC", f"-DEXTRA_COMPONENTS={extra_components}UL"]
        subprocess.run(["gcc", *options, "-o", library, HERE / "amx_host.c", "-ldl"], check=True)
        use_script_as_kernel(f'LD_PRELOAD={library} exec {shlex.quote(str(kernel_path))} "$@"')

    return emulate


@needs_gcc
@pytest.mark.usefixtures("kernel_path")
@pytest.mark.parametrize("cpu", ["native", "amx"])
def test_registers_survive_thread_switches_and_signal_handlers(cpu, emulate_amx, tmp_path):
    if cpu == "amx":
        emulate_amx()
    program = tmp_path / "vector_registers"
    subprocess.run(["gcc", "-O1", "-pthread", "-o", program, HERE / "vector_registers.c"], check=True)
    needed = kernel.required_directories(tmp_path)
    job = kernel.Job(argv=(str(program),), cwd="/", environment={}, shared=(), needed=needed)
    with (tmp_path / "output").open("wb") as output:
        status = kernel.run(job, 1, tmp_path, output)
    lines = (tmp_path / "output").read_text().splitlines()
    assert status == 0, lines
    assert {"corruptions: 0", "AMX: refused"} <= set(lines)


@needs_gcc
def test_kernel_refuses_a_cpu_with_registers_that_it_cannot_save(emulate_amx):
    emulate_amx(extra_components=1 << 40)
    finding = check_deterministic_kernel()
    assert finding.state is FindingState.WARNING
    assert f"XSAVE components: {1 << 40:#x}" in finding.seen


def test_doctor_boots_the_installed_kernel(kernel_path):
    finding = check_deterministic_kernel()
    assert finding.state is FindingState.OK, finding
    assert str(kernel_path) in finding.seen


@pytest.mark.parametrize(
    ("output", "cause", "remedy"),
    [
        ("userspace - ptrace set fp regs failed, errno = 14", "AMX", kernel.INSTALL_COMMAND),
        ("/dev/shm must be not mounted noexec", "noexec", "remount,exec /dev/shm"),
        ("ptrace: Operation not permitted", "ptrace", "ptrace"),
        ("Checking ptrace...OK\nKernel panic - no init\nStack:\n 0 1", "panic - no init", kernel.VARIABLE),
        ("", "exited", kernel.VARIABLE),
    ],
)
def test_doctor_names_the_cause_of_a_failed_boot(use_script_as_kernel, output, cause, remedy):
    use_script_as_kernel(f"printf %s {shlex.quote(output)}; exit 1")
    finding = check_deterministic_kernel()
    assert finding.state is FindingState.WARNING
    assert cause in finding.seen
    assert remedy.lower() in finding.advice.lower()
    assert "\n" not in finding.seen


def test_doctor_reports_a_kernel_that_is_not_a_program(use_script_as_kernel):
    use_script_as_kernel("").write_bytes(b"\x7fELF")
    finding = check_deterministic_kernel()
    assert finding.state is FindingState.WARNING
    assert "Exec format error" in finding.seen


def test_doctor_stops_a_kernel_that_hangs(use_script_as_kernel, monkeypatch):
    use_script_as_kernel("exec tail -f /dev/null")
    monkeypatch.setattr(boot_check, "BOOT_TIMEOUT_S", 0.1)
    finding = check_deterministic_kernel()
    assert finding.state is FindingState.WARNING
    assert "0.1 s" in finding.seen
