"""The `install` and `which` subcommands that `cutheal toxiproxy` and `cutheal deterministic` share.

A program is written under a temporary name, checked, and then renamed, so a file with the final name is
always complete. Concurrent installations are safe, because the last rename wins with identical content.
"""

import argparse
import hashlib
import re
import signal
import sys
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.client import HTTPException
from pathlib import Path
from time import monotonic
from typing import Any
from urllib.error import HTTPError

from cutheal.files.atomic_write import replacing
from cutheal.harness.cli.commands.output import ExitCode, print_diagnostic, print_result
from cutheal.harness.machine.builds import ABORT_SIGNALS
from cutheal.harness.machine.loopback import exempt_loopback_from_proxy
from cutheal.outcomes.errors import CuthealError

READ_TIMEOUT_S = 30.0
"""The timeout of each read. A download as a whole has no deadline."""

READ_BYTES = 1 << 20
PROGRESS_INTERVAL_S = 15.0


class InstallFailed(CuthealError):
    """A program could not be installed. The message says what was tried and what to do next."""


Found = tuple[dict[str, Any], str]
"""The location of a program, as a document for `--json` and as plain text."""


def add_subcommands(
    parser: argparse.ArgumentParser, install: dict[str, Any], source: str, which: dict[str, Any]
) -> None:
    """Add `install` and `which`. The dictionaries are their parser arguments; `source` describes `--from`."""
    parser.set_defaults(source=None, sha256=None)
    subcommands = parser.add_subparsers(dest="subcommand", required=True, metavar="install|which")
    codes = "Exit codes: 0 installed or already present; 3 installation failed."
    installer = subcommands.add_parser("install", epilog=codes, **install)
    installer.add_argument("--from", dest="source", metavar="FILE|URL", help=source)
    installer.add_argument("--sha256", metavar="HEX", help="the expected SHA-256 checksum of --from")
    finder = subcommands.add_parser("which", epilog="Exit codes: 0 found; 3 not found.", **which)
    for command in (installer, finder):
        command.add_argument("--json", action="store_true", help="print one JSON document on stdout")


def run(
    arguments: argparse.Namespace,
    install: Callable[[str | None, str], None],
    find: Callable[[], Found],
    failures: tuple[type[Exception], ...],
) -> int:
    """Run the `install` or `which` subcommand. Both end by printing the location of the program."""
    if (arguments.source is None) != (arguments.sha256 is None):
        message = "--from and --sha256 must be given together, because the file is verified by its checksum"
        return _fail(arguments, message, ExitCode.USAGE_ERROR)
    try:
        if arguments.subcommand == "install":
            with _exit_cleanly_on_signal():
                install(arguments.source, arguments.sha256 or "")
        document, text = find()
    except failures as error:
        return _fail(arguments, str(error), ExitCode.NO_PROXY_BACKEND)
    print_result(arguments, document, text)
    return ExitCode.OK


def _fail(arguments: argparse.Namespace, problem: str, code: ExitCode) -> int:
    print_diagnostic(problem)
    if arguments.json:
        print_result(arguments, {"path": None, "error": problem}, "")
    return code


@contextmanager
def _exit_cleanly_on_signal() -> Iterator[None]:
    """Turn SIGTERM, SIGINT and SIGHUP into SystemExit, so that cleanup runs and no traceback is printed."""

    def unwind(number: int, _: object) -> None:
        sys.exit(128 + number)

    previous_handlers = {
        number: signal.signal(number, unwind)
        for number in ABORT_SIGNALS
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN  # respect `nohup`
    }
    try:
        yield
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)


@contextmanager
def staged_executable(target: Path) -> Iterator[Path]:
    """Yield a temporary executable file, and atomically rename it to `target` if the block succeeds."""
    try:
        target.parent.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise InstallFailed(f"cannot write to {target.parent}: {error}") from error
    try:
        with replacing(target) as staged:
            staged.touch()
            staged.chmod(0o755)
            yield staged
    except OSError as error:  # such as a full disk
        raise InstallFailed(f"cannot write {target}: {error}") from error


def parse_sha256(text: str) -> str:
    """Return the value of `--sha256` in lowercase. Raises InstallFailed if it is not a checksum."""
    checksum = text.strip().lower()
    if not re.fullmatch(r"[0-9a-f]{64}", checksum):
        raise InstallFailed(f"--sha256: expected 64 hex digits, got {text!r}")
    return checksum


def fetch_verified(source: str, sha256: str) -> bytes:
    """Return the content of a file or URL, after verifying its checksum. Raises InstallFailed."""
    expected = parse_sha256(sha256)
    exempt_loopback_from_proxy()
    url = source if ":/" in source else Path(source).absolute().as_uri()
    try:
        content = _read_with_progress(url)
    except (OSError, ValueError, HTTPException) as error:
        if isinstance(error, HTTPError):
            error.close()  # It holds the connection, with the unread error page.
        raise InstallFailed(f"cannot read {source}: {error}") from error
    actual = hashlib.sha256(content).hexdigest()
    if actual != expected:
        raise InstallFailed(f"{source} was not installed: its SHA-256 is {actual}, not {expected}")
    return content


def _read_with_progress(url: str) -> bytes:
    """Read a URL, and report at regular intervals how much has arrived."""
    content = bytearray()
    reported_s = monotonic()
    with urllib.request.urlopen(url, timeout=READ_TIMEOUT_S) as stream:
        announced_bytes = int(stream.headers.get("Content-Length", 0))
        while chunk := stream.read1(READ_BYTES):
            content += chunk
            if monotonic() - reported_s >= PROGRESS_INTERVAL_S:
                reported_s = monotonic()
                total = f" of {announced_bytes / 1e6:.0f}" if announced_bytes else ""
                print_diagnostic(f"downloaded {len(content) / 1e6:.0f}{total} MB")
    if len(content) < announced_bytes:
        raise ConnectionError(f"the download ended after {len(content)} of {announced_bytes} bytes")
    return bytes(content)
