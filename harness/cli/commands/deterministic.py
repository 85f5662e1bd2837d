"""`cutheal deterministic install|which`: manages the kernel for deterministic runs in the user's cache."""

import argparse
import shutil
from pathlib import Path

from cutheal.harness.cli.commands import installing, output
from cutheal.harness.machine.builds import BuildFailed
from cutheal.harness.machine.deterministic import linux_source
from cutheal.harness.machine.deterministic.build import KernelBuild, resumable_build
from cutheal.harness.machine.deterministic.kernel import (
    NoKernel,
    cached_kernel,
    find_kernel,
    platform_problem,
)

ELF_MAGIC = b"\x7fELF"


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the `deterministic` command, with its subcommands `install` and `which`."""
    parser = commands.add_parser("deterministic", help="install or locate the kernel for deterministic runs")
    parser.set_defaults(run=_run)
    install_help = {
        "help": "build the User Mode Linux kernel for deterministic runs",
        "description": "Download the source of Linux 6.1, build the kernel and store it in your cache "
        "directory. The source comes from apt on Debian 12, and from kernel.org elsewhere. An interrupted "
        "build resumes when you run the command again.",
    }
    source_help = "use this Linux 6.1 source archive from kernel.org, or this prebuilt kernel"
    installing.add_subcommands(
        parser, install_help, source_help, which={"help": "print the path of the kernel"}
    )


def _run(arguments: argparse.Namespace) -> int:
    return installing.run(arguments, install, _find, (BuildFailed, installing.InstallFailed, NoKernel))


def _find() -> installing.Found:
    path = str(find_kernel())
    return {"path": path}, path


def install(source: str | None, sha256: str) -> None:
    """Build the kernel, or install a prebuilt one. Raises BuildFailed or InstallFailed."""
    if reason := platform_problem():
        raise installing.InstallFailed(reason)
    target = cached_kernel()
    if source is None and target.exists():
        return
    source_id = _default_source_id() if source is None else installing.parse_sha256(sha256)
    try:
        with resumable_build(target, source_id, output.print_diagnostic) as (build, directory):
            if source is not None:
                kernel = _kernel_from(_fetch_once(source, source_id, directory), build)
            elif target.exists():  # Another installation finished while this one waited for the lock.
                return
            elif source_id == linux_source.DEBIAN_PACKAGE:
                kernel = build.run(build.debian_archive)
            else:
                kernel = build.run(lambda: _kernel_org_archive(directory))
            with installing.staged_executable(target) as staged:
                shutil.copyfile(kernel, staged)
    except OSError as error:
        raise installing.InstallFailed(f"cannot install the kernel in {target.parent}: {error}") from error


def _default_source_id() -> str:
    return linux_source.DEBIAN_PACKAGE if linux_source.is_debian_12() else linux_source.KERNEL_ORG_SHA256


def _kernel_org_archive(directory: Path) -> Path:
    try:
        return _fetch_once(linux_source.KERNEL_ORG_URL, linux_source.KERNEL_ORG_SHA256, directory)
    except installing.InstallFailed as error:
        command = linux_source.install_command_for("FILE")
        advice = f"Try again, or get the archive in another way and run `{command}`"
        raise installing.InstallFailed(f"{error}\n{advice}") from error


def _fetch_once(source: str, sha256: str, directory: Path) -> Path:
    """Copy a file or URL into the build directory, unless an interrupted build has already verified it."""
    download = directory / "source"
    if not download.exists():
        output.print_diagnostic(f"fetching {source}")
        content = installing.fetch_verified(source, sha256)
        with installing.staged_executable(download) as staged:
            staged.write_bytes(content)
    return download


def _kernel_from(download: Path, build: KernelBuild) -> Path:
    """Build the file that `--from` names, unless it is already a kernel executable."""
    with download.open("rb") as file:
        is_prebuilt = file.read(len(ELF_MAGIC)) == ELF_MAGIC
    return download if is_prebuilt else build.run(lambda: download)
