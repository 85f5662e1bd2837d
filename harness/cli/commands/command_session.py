"""The options, temporary session and exit codes that all commands which run a cluster share."""

import argparse
import errno
import secrets
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from cutheal.harness.cli.commands.output import ExitCode, add_allowed_users, add_json
from cutheal.harness.cluster.session import Session, SessionOptions
from cutheal.harness.cluster.waiting.waits import ConditionNotMet, NodeDied
from cutheal.harness.http.client import ApiError, Unreachable
from cutheal.harness.machine.containers.engine import NoContainers
from cutheal.harness.machine.full_directory import full_directory
from cutheal.harness.machine.logs.log_tail import lack_of_files
from cutheal.harness.machine.loopback import exempt_loopback_from_proxy
from cutheal.harness.machine.processes import LauncherDied, LaunchRefused, ProcessDied
from cutheal.harness.machine.sockets.ports import NoPortsLeft
from cutheal.harness.machine.waits.waiting import WaitTimeout
from cutheal.harness.network.namespaces.hosts.unavailable import NamespacesUnavailable
from cutheal.harness.network.proxies.backends import AUTO, CHOICES, NoLinkServer
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.harness.network.proxies.verification.targets import TargetNotAnswering
from cutheal.harness.programs.protocol import BadSpec, ProgramError, Unsupported
from cutheal.harness.resolver.settings import TIME_SCALE_DEFAULT

RUNTIME_FAILURES = (
    ApiError,
    ConditionNotMet,
    LauncherDied,
    LaunchRefused,
    LinkServerDied,
    NamespacesUnavailable,
    NoContainers,
    NodeDied,
    NoPortsLeft,
    ProcessDied,
    TargetNotAnswering,
    Unreachable,
    WaitTimeout,
)
"""Errors which mean that the cluster could not be started or kept running."""

MACHINE_LACKS = {errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EMFILE, errno.ENFILE, errno.ENOMEM}
"""The errno values of an exhausted machine: disk space, quota, a writable disk, file descriptors, memory."""


def exit_code_for(failure: Exception) -> ExitCode | None:
    """Return the exit code for an expected failure, or None if the exception is a bug in cutheal."""
    if isinstance(failure, OSError) and failure.errno in MACHINE_LACKS:
        return ExitCode.DIED
    if isinstance(failure, BadSpec | ProgramError | Unsupported):
        return ExitCode.USAGE_ERROR
    if isinstance(failure, FaultNotApplied):
        return ExitCode.FAULT_NOT_APPLIED
    if isinstance(failure, NoLinkServer):
        return ExitCode.NO_PROXY_BACKEND
    if isinstance(failure, RUNTIME_FAILURES):
        return ExitCode.DIED
    return None


def add_cluster_options(parser: argparse.ArgumentParser) -> None:
    """Add the options of every command that runs a cluster."""
    parser.add_argument(
        "--links",
        choices=CHOICES,
        default=AUTO,
        help="proxy backend; auto uses Toxiproxy if $TOXIPROXY_SERVER names it, if it is on PATH or if "
        "`cutheal toxiproxy install` has installed it, and the embedded proxy otherwise (default: auto)",
    )
    add_allowed_users(parser)
    parser.add_argument(
        "--time-scale",
        type=float,
        default=TIME_SCALE_DEFAULT,
        metavar="F",
        help="wall-clock seconds per scaled second, from 0.02 to 1 (default: %(default)s)",
    )
    parser.add_argument("--seed", type=int, default=1, help="random seed (default: %(default)s)")
    parser.add_argument(
        "--node-log-level",
        choices=("debug", "info", "warning"),
        default="info",
        help="log level of the nodes (default: %(default)s)",
    )
    add_json(parser)


@contextmanager
def command_session(arguments: argparse.Namespace) -> Iterator[Session]:
    """Yield a session whose files are in a temporary directory, and remove that directory afterwards."""
    exempt_loopback_from_proxy()
    directory = _temp_directory() / f"cutheal-{secrets.token_hex(6)}"
    options = SessionOptions(
        directory=directory / "command",
        run_directory=directory,
        worker="command",
        links=arguments.links,
        allowed_users=arguments.allow_users,
        time_scale=arguments.time_scale,
        seed=arguments.seed,
        node_log_level=arguments.node_log_level,
    )
    try:
        with _naming_full_directory(directory):
            session = Session(options)
        with closing(session), _naming_full_directory(directory):  # Closing frees the space.
            try:
                yield session
            except Exception as failure:
                if hint := lack_of_files(options.directory):
                    failure.add_note(hint)
                raise
    finally:
        shutil.rmtree(directory, ignore_errors=True)  # It remains if the launcher failed to start.


@contextmanager
def _naming_full_directory(run_directory: Path) -> Iterator[None]:
    try:
        yield
    except Exception as failure:
        if problem := full_directory(run_directory, failure):
            raise OSError(errno.ENOSPC, problem) from failure
        raise


def _temp_directory() -> Path:
    try:
        return Path(tempfile.gettempdir())
    except (
        FileNotFoundError
    ) as problem:  # Python tests each candidate by writing, which fails on a full disk.
        raise OSError(errno.ENOSPC, f"{problem.strerror}; set $TMPDIR to a writable directory") from None
