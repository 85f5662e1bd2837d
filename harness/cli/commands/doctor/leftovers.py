"""Checks for directories and processes that earlier runs have left behind."""

import os
import tempfile
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

import psutil

from cutheal.harness.cli.commands.doctor.finding import FindingState, MachineFinding
from cutheal.harness.machine.kernel.macos import query
from cutheal.harness.machine.processes import run_directories

LAUNCHER = "cutheal.harness.machine.launcher.launcher"
SPAWNED_CHILD = "cutheal.harness.machine.launcher.child_setup"
"""What a launcher runs where it cannot fork, as on macOS."""


def run_checks() -> list[MachineFinding]:
    """Check the temporary directory and the process table."""
    try:
        parent = Path(tempfile.gettempdir())
    except FileNotFoundError:  # The "temporary files" check reports this.
        return []
    owners = {
        directory: run_directories.owner_of(directory)
        for directory in run_directories.find_run_directories(parent)
    }
    dead = [directory for directory, owner in owners.items() if owner is run_directories.Owner.DEAD]
    unknown = [directory for directory, owner in owners.items() if owner is run_directories.Owner.UNKNOWN]
    in_use = len(owners) - len(dead) - len(unknown)
    return [check_directories(in_use, dead, unknown), check_processes(dead)]


def check_directories(in_use: int, dead: Sequence[Path], unknown: Sequence[Path]) -> MachineFinding:
    """Report the run directories whose owner is dead or unknown."""
    seen = f"{in_use} in use, {len(dead)} left by killed runs, {len(unknown)} kept or without an owner"
    advice = []
    if dead:
        advice.append(f"the next run removes {_join_paths(dead)}")
    if unknown:
        advice.append(f"if neither you nor a container needs them: rm -r {_join_paths(unknown)}")
    state = FindingState.WARNING if advice else FindingState.OK
    return MachineFinding("run directories", seen, state, "; ".join(advice))


def check_processes(dead: Sequence[Path]) -> MachineFinding:
    """Report orphaned launchers and nodes, and processes that name the directory of a dead run."""
    name = "leftover processes"
    leftovers = [pid for pid in psutil.pids() if query(pid, partial(_is_leftover, dead=dead), False)]
    if not leftovers:
        return MachineFinding(name, "none")
    labels = ", ".join(f"{query(pid, psutil.Process.name, '') or 'process'} (pid {pid})" for pid in leftovers)
    pids = " ".join(map(str, leftovers))
    advice = f"run `kill -9 {pids}`, and please report this as a bug in cutheal"
    return MachineFinding(name, f"left by earlier runs: {labels}", FindingState.PROBLEM, advice)


def _is_leftover(process: psutil.Process, dead: Iterable[Path]) -> bool:
    if process.uids().real != os.getuid() or process.status() == psutil.STATUS_ZOMBIE:
        return False
    argv = process.cmdline()
    if LAUNCHER in argv:
        original_parent = argv[-1]  # A launcher's last argument is the pid of its pytest process.
        return original_parent != str(process.ppid()) and not _has_own_parent(process)
    if SPAWNED_CHILD in argv:
        return not _has_own_parent(process)
    return any(str(directory) in argument for directory in dead for argument in argv)


def _has_own_parent(process: psutil.Process) -> bool:
    """Return whether its parent is a launcher or the child of one. A fork inherits their command line."""
    parent = process.parent()
    return parent is not None and not {LAUNCHER, SPAWNED_CHILD}.isdisjoint(parent.cmdline())


def _join_paths(paths: Iterable[Path]) -> str:
    return " ".join(map(str, paths))
