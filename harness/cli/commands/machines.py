"""Distributes a search over several machines, each of which generates its own schedules.

The coordinator starts Python on each machine with execnet, as pytest-xdist does, and relays novel runs
between them. The first failure ends the search everywhere. A machine that is lost or cannot search is
reported, and the others continue.

A machine sends three kinds of messages: `bytes` for a novel run, a `dict` for the early notice of a
violation, and a `tuple` for its final result. If it has another version of cutheal, it sends only that
version, as a `str`.
"""

import io
import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import redirect_stderr, redirect_stdout, suppress
from itertools import count
from math import inf
from pathlib import Path
from queue import Empty
from typing import Any

import execnet
import msgspec
from msgspec.structs import replace

from cutheal.execution.clock import monotonic
from cutheal.files.bundle_files import pack_bundle, unpack_bundle
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.search.replay_case import SCHEDULE_FILE, ReplayCase
from cutheal.harness.search.run_protocol import DEFAULT_BUNDLES_DIR, RunReport
from cutheal.version import __version__

REMOTE_SOURCE = f"""
from cutheal.version import __version__
if __version__ == {__version__!r}:
    from cutheal.harness.cli.commands import explore, machines
    machines.search_here(channel, explore.run_for_another)
else:
    channel.receive()  # The coordinator could not send its command to a closed channel.
    channel.send(__version__)
"""
"""The code that each machine runs."""

SHUTDOWN_GRACE_REAL_S = 5.0
"""How long a machine gets to end its search after another one has found a failure."""

_WITH_COUNT = re.compile(r"([1-9]\d{0,2})\*(.+)")
"""The syntax with which `pytest --tx` names the same machine several times: `2*popen`."""


class MachineResult(msgspec.Struct, frozen=True):
    """The result of one machine's search.

    Args:
        machine: The machine's name.
        exit_code: The exit code of `cutheal explore` on that machine.
        document: The JSON document that it printed.
        bundle: The local copy of the failed run's bundle, if there is one.

    """

    machine: str
    exit_code: int
    document: dict[str, Any]
    bundle: Path | None = None


class PeerChannel:
    """A machine's connection to the coordinator, and through it to the other machines."""

    def __init__(self, channel: execnet.Channel) -> None:
        self._channel = channel
        self._inbox: deque[bytes] = deque()
        channel.setcallback(self._inbox.append)

    def share(self, run: RunReport) -> None:
        """Send a novel run to the other machines."""
        self._channel.send(msgspec.json.encode(run))

    def receive_shared(self) -> Iterator[RunReport]:
        """Yield the runs that the other machines have sent since the last call."""
        while self._inbox:
            yield msgspec.json.decode(self._inbox.popleft(), type=RunReport)

    def report_violation(self, document: dict[str, Any]) -> None:
        """Send a violation and its bundle at once, so that they survive the loss of this machine."""
        self._channel.send({"document": document, "bundle": _packed(document["bundle"])})


def search_here(channel: execnet.Channel, search: Callable[[Sequence[str], PeerChannel], int]) -> None:
    """Run the command that the coordinator sends, and respond with its result and its bundles."""
    stdout, stderr = io.StringIO(), io.StringIO()
    argv = channel.receive()
    with redirect_stdout(stdout), redirect_stderr(stderr):
        exit_code = int(search(argv, PeerChannel(channel)))
    document = json.loads(stdout.getvalue() or "{}")
    error_lines = stderr.getvalue().strip().splitlines()
    last_error = error_lines[-1] if error_lines else ""
    archive = _packed(document.get("bundle", ""))
    set_aside_paths = [path for cause in document.get("set_aside", ()) for path in cause["bundles"]]
    set_aside_archives = {path: _packed(path) for path in set_aside_paths}
    channel.send((exit_code, document, last_error, archive, set_aside_archives))


def _packed(bundle: str) -> bytes:
    """Return a bundle as an archive, or no bytes if there is no bundle."""
    return pack_bundle(Path(bundle)) if bundle else b""


def search_on(
    machines: Sequence[str],
    argv_for: Callable[[int], list[str]],
    on_error: Callable[[str], object],
    deadline: float = inf,
) -> list[MachineResult]:
    """Run a command on each machine until one has found a failure or all have finished.

    Args:
        machines: Specifications as for `pytest --tx`, such as `ssh=build2//chdir=/srv/shop`.
        argv_for: Returns the command line for the machine with an index.
        on_error: Receives a message about each machine that cannot search or is lost.
        deadline: The `monotonic()` time at which the machines that have not reported count as lost.

    """
    names: dict[execnet.Channel, str] = {}
    group = execnet.Group()
    group.set_execmodel("thread", "main_thread_only")  # Only the main thread may start our processes.
    try:
        for index, machine in enumerate(_expand_counts(machines)):
            name = machine.partition("//")[0]
            try:
                channel = group.makegateway(machine).remote_exec(REMOTE_SOURCE)
                channel.send(argv_for(index))
            except (execnet.HostNotFound, execnet.RemoteError, OSError, EOFError, ValueError) as error:
                on_error(f"cannot start the search on {name}: {type(error).__name__}: {str(error).strip()}")
                continue
            names[channel] = name
        return list(_collect_results(names, on_error, deadline)) if names else []
    finally:
        group.terminate(SHUTDOWN_GRACE_REAL_S)


def _expand_counts(machines: Iterable[str]) -> Iterator[str]:
    for machine in machines:
        if match := _WITH_COUNT.fullmatch(machine):
            yield from [match[2]] * int(match[1])
        else:
            yield machine


def _collect_results(
    searching: dict[execnet.Channel, str], on_error: Callable[[str], object], deadline: float
) -> Iterator[MachineResult]:
    """Yield the result of each machine, up to the first failure, and relay novel runs meanwhile.

    A violation is yielded even if its machine is lost, or is still investigating it when the search ends.
    """
    violations: dict[execnet.Channel, MachineResult] = {}
    messages = execnet.MultiChannel(list(searching)).make_receive_queue(endmarker=None)
    while searching:
        try:
            channel, message = messages.get(
                timeout=None if deadline == inf else max(0, deadline - monotonic())
            )
        except Empty:
            on_error(f"no result within the time limit from {', '.join(searching.values())}")
            break
        if isinstance(message, bytes):
            _relay(message, searching.keys() - {channel})
            continue
        if isinstance(message, dict):
            document = message["document"] | {"set_aside": []}  # Those bundles come with the final result.
            violations[channel] = _unpack(
                searching[channel], ExitCode.FAILED, document, message["bundle"], {}
            )
            continue
        name = searching.pop(channel, None)
        if name is None:  # This is the end marker of a machine that has already sent its result.
            continue
        if message is None:
            on_error(f"lost the connection to {name}: {_why_lost(channel)}")
        elif result := _final_result(name, message, violations.get(channel), on_error):
            violations.pop(channel, None)
            yield result
            if result.exit_code == ExitCode.FAILED:
                break
        if channel in violations:
            break
    yield from violations.values()


def _final_result(
    machine: str,
    message: str | tuple[Any, ...],
    violation: MachineResult | None,
    on_error: Callable[[str], object],
) -> MachineResult | None:
    if isinstance(message, str):
        on_error(f"{machine} has cutheal {message}, but this machine has {__version__}; install the same one")
        return None
    exit_code, document, last_error, archive, set_aside_archives = message
    if not document:
        on_error(f"{machine}: {last_error.removeprefix('cutheal: ')}")
        return None
    if violation is None or violation.bundle is None:
        return _unpack(machine, exit_code, document, archive, set_aside_archives)
    # The bundle of the violation is already here.
    document["bundle"] = str(violation.bundle)
    result = _unpack(machine, exit_code, document, b"", set_aside_archives)
    return replace(result, bundle=violation.bundle)


def _unpack(
    machine: str,
    exit_code: int,
    document: dict[str, Any],
    archive: bytes,
    set_aside_archives: dict[str, bytes],
) -> MachineResult:
    """Extract the bundles of a result, and make its document point to the local copies."""
    bundle = _extract_bundle(archive, machine) if archive else None
    if bundle is not None:
        document["bundle"] = str(bundle)
    for cause in document.get("set_aside", ()):
        cause["bundles"] = [
            str(_extract_bundle(set_aside_archives[path], machine)) for path in cause["bundles"]
        ]
    return MachineResult(machine, exit_code, document, bundle)


def _relay(run: bytes, channels: Iterable[execnet.Channel]) -> None:
    for channel in channels:
        with suppress(OSError):  # A closed channel is reported when its end marker arrives.
            channel.send(run)


def _why_lost(channel: execnet.Channel) -> str:
    try:
        channel.waitclose(SHUTDOWN_GRACE_REAL_S)
    except (execnet.RemoteError, EOFError, OSError) as error:
        return str(error).strip().splitlines()[-1]
    return "it exited without a result"


def _extract_bundle(archive: bytes, machine: str) -> Path:
    """Extract a bundle into a new local directory, and adapt it so that it can be replayed from here."""
    host = machine.rpartition("=")[2]
    safe_name = "".join(character if character.isalnum() else "-" for character in host)
    paths = (Path(DEFAULT_BUNDLES_DIR, f"{safe_name}-{number}") for number in count(1))
    directory = unpack_bundle(archive, next(path for path in paths if not path.exists()))
    if (directory / SCHEDULE_FILE).exists():
        replace(ReplayCase.read(directory), directory=str(Path.cwd())).write(directory)
    return directory
