"""Exit codes, common options and terminal output for all `cutheal` commands."""

import argparse
import json
import os
import select
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from enum import IntEnum
from functools import partial
from typing import Any, Self

from cutheal.output.masking import masked, masked_data
from cutheal.output.workflow_commands import escape_json, escape_on_github


class ExitCode(IntEnum):
    """The exit codes of `cutheal`. Within one command, each code has exactly one meaning."""

    OK = 0
    FAILED = 1
    FAULT_NOT_APPLIED = 2
    NO_PROXY_BACKEND = 3
    INCONCLUSIVE = 3
    """`check` and `replay` start no proxy, so they reuse this code: 0 is yes, 1 is no, and 3 is unknown."""
    DIED = 4
    USAGE_ERROR = 64
    CRASHED = 70
    """Only `check` uses this. Python exits with 1 after a traceback, which would read as "invalid history".
    """
    INTERRUPTED = 130
    BROKEN_PIPE = 141
    """The status that a shell reports for a program killed by SIGPIPE."""


EXIT_CODE_MEANINGS: Mapping[ExitCode, Sequence[str]] = {
    ExitCode.OK: (
        "success",
        "check: the history is valid",
        "replay, explore: no run failed",
        "demo: every table matches the specification",
        "doctor: no problem was found",
    ),
    ExitCode.FAILED: (
        "failure",
        "check: the history is invalid",
        "replay, explore: a run failed",
        "demo: a table differs from the specification",
        "doctor: a problem was found",
        "links serve: the port is not available",
        "sensitivity: a bug was missed, or there was a false alarm",
    ),
    ExitCode.FAULT_NOT_APPLIED: ("a fault could not be applied or verified",),
    ExitCode.NO_PROXY_BACKEND: (
        "Toxiproxy was not found or installed (see `cutheal toxiproxy install`)",
        "check, replay, explore: the result is inconclusive",
        "minimize: the test no longer fails",
    ),
    ExitCode.DIED: (
        "the cluster could not be run (see `cutheal doctor`)",
        "a node, the launcher or the proxy died",
        "the cluster was not ready in time",
        "the machine lacks a resource",
        "a package that the command needs is too old",
    ),
    ExitCode.USAGE_ERROR: ("invalid command line or input file",),
    ExitCode.CRASHED: ("internal error in check, printed with its traceback",),
    ExitCode.INTERRUPTED: ("interrupted by Ctrl-C (up and links serve exit with 0 instead)",),
    ExitCode.BROKEN_PIPE: ("stdout was closed early, for example by `head`",),
}
"""The general meaning of each code, followed by its special cases."""

ARGPARSE_USAGE_ERROR = 2
"""The status with which argparse exits. We replace it, because 2 means that a fault was not applied."""


def exit_code_table() -> str:
    """Format the exit codes for `cutheal --help`."""
    lines = ["exit codes:"]
    for code, (meaning, *special_cases) in EXIT_CODE_MEANINGS.items():
        lines.append(f"  {code:<3}  {meaning}")
        lines += [f"         {case}" for case in special_cases]
    return "\n".join(lines)


def parse_arguments(parser: argparse.ArgumentParser, argv: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line, and exit with 64 instead of argparse's 2 if it is invalid."""
    try:
        return parser.parse_args(argv)
    except SystemExit as system_exit:
        if system_exit.code == ARGPARSE_USAGE_ERROR:
            raise SystemExit(ExitCode.USAGE_ERROR) from None
        raise


def parse_integer(text: str, least: int = 1, most: int = 1_000_000) -> int:
    """Parse an option's value as an integer in the inclusive range from `least` to `most`."""
    is_integer = text.isascii() and text.isdecimal() and len(text) <= 20  # int() refuses very long strings.
    if not is_integer or not least <= int(text) <= most:
        raise argparse.ArgumentTypeError(f"expected an integer from {least} to {most}, got {text!r}")
    return int(text)


def add_integer_option(
    parser: argparse.ArgumentParser,
    name: str,
    what: str,
    default: int,
    metavar: str = "N",
    *,
    least: int = 1,
    most: int = 1_000_000,
) -> None:
    """Add an integer option. `what` is its help text, to which the default is appended."""
    help_text = f"{what} (default: {default})".lstrip()
    parse = partial(parse_integer, least=least, most=most)
    parser.add_argument(name, type=parse, default=default, metavar=metavar, help=help_text)


def add_budget(
    parser: argparse.ArgumentParser, what: str, real_s: float, read: Callable[[str], float]
) -> None:
    """Add `--budget`, the time limit of a command. `read` parses its value into wall-clock seconds."""
    parser.add_argument("--budget", type=read, default=real_s, metavar="TIME", help=what)


def add_allowed_users(parser: argparse.ArgumentParser) -> None:
    """Add `--allow-users`, whose value is a tuple of user IDs."""

    def parse(text: str) -> tuple[int, ...]:
        from cutheal.harness.machine.sockets.allowed_users import parse_users  # noqa: PLC0415 - rarely needed

        try:
            return parse_users(text)
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    parser.add_argument(
        "--allow-users",
        type=parse,
        default=(),
        metavar="USERS",
        help="further accounts that may connect, by name or ID, such as www-data,1001",
    )


def add_json(parser: argparse.ArgumentParser) -> None:
    """Add `--json`, which selects machine-readable output."""
    parser.add_argument("--json", action="store_true", help="print the result as one JSON document")


def print_result(arguments: argparse.Namespace, document: dict[str, Any], text: str) -> None:
    """Print a command's result on stdout: `document` with `--json`, and `text` otherwise."""
    if arguments.json:
        print(escape_json(json.dumps(masked_data(document, _masked_unless_path))))
    else:
        # Escape what stdout cannot encode, such as a lone surrogate, or "é" in an ASCII locale.
        encoding = sys.stdout.encoding or "utf-8"
        shown = _masked_unless_path(text).encode(encoding, errors="backslashreplace").decode(encoding)
        print(escape_on_github(shown))


def _masked_unless_path(text: str) -> str:
    """Scripts open the paths that a command returns, and a password may equal the name of a directory."""
    return text if os.sep in text and os.path.exists(text) else masked(text)  # noqa: PTH110 - it never raises


def stdout_has_reader() -> bool:
    """Return False if stdout is a pipe whose reading end has been closed."""
    poller = select.poll()
    poller.register(sys.stdout, 0)  # poll() reports POLLERR even with an empty event mask.
    return not poller.poll(0)


def flush_stdout() -> None:
    """Flush stdout. If its pipe is closed, redirect it to /dev/null so that the flush at exit succeeds."""
    try:
        sys.stdout.flush()
    except BrokenPipeError:
        devnull = os.open(os.devnull, os.O_WRONLY)
        os.dup2(devnull, sys.stdout.fileno())
        os.close(devnull)


def print_diagnostic(text: str) -> None:
    """Print an error or a notice on stderr, prefixed with `cutheal:`."""
    print(escape_on_github(f"cutheal: {masked(text)}"), file=sys.stderr)


TERMINAL_UPDATE_INTERVAL_S = 0.2
LOG_UPDATE_INTERVAL_S = 30.0
STATUS_CHARS_MAX = 100
CLEAR_TO_END_OF_LINE = "\x1b[K"


class Progress:
    """Reports progress on stderr: as a status line on a terminal, and as occasional lines in a log.

    No method flushes, because stderr flushes itself at every newline and carriage return.
    """

    def __init__(self) -> None:
        self._is_terminal = sys.stderr.isatty()
        self._interval_s = TERMINAL_UPDATE_INTERVAL_S if self._is_terminal else LOG_UPDATE_INTERVAL_S
        self._last_update = time.monotonic()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_terminal:
            sys.stderr.write(f"\r{CLEAR_TO_END_OF_LINE}")

    def log(self, text: str) -> None:
        """Print a permanent line."""
        text = escape_on_github(masked(text))
        sys.stderr.write(f"\r{CLEAR_TO_END_OF_LINE}{text}\n" if self._is_terminal else f"{text}\n")

    def update(self, text: str) -> None:
        """Update the status line, unless the last update was too recent."""
        if time.monotonic() - self._last_update < self._interval_s:
            return
        self._last_update = time.monotonic()
        text = escape_on_github(masked(text))
        if self._is_terminal:
            sys.stderr.write(f"\r{text[:STATUS_CHARS_MAX]}{CLEAR_TO_END_OF_LINE}")
        else:
            sys.stderr.write(f"{text}\n")
