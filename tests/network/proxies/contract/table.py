"""Prints the result of every check on every backend: `python -m tests.network.proxies.contract.table`.

The exit status is 0 if both real backends pass all checks and the fake fails all fault checks, and else 1.
"""

import argparse
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from rich.console import Console
from rich.table import Table

from tests.network.proxies.contract.backend import Server
from tests.network.proxies.contract.backend_pool import SERVERS, Servers
from tests.network.proxies.contract.check_registry import Check, checks, must_fail, verify

WIDTH = 150


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.network.proxies.contract.table", description=__doc__
    )
    parser.add_argument("--only", default="", metavar="TEXT", help="run only checks whose name contains TEXT")
    parser.add_argument(
        "--server", action="append", choices=list(SERVERS), help="run only this backend (repeatable)"
    )
    options = parser.parse_args(argv)
    names = options.server or list(SERVERS)
    chosen = [check for check in checks() if options.only in str(check)]
    with (
        tempfile.TemporaryDirectory(prefix="cutheal-contract-") as directory,
        Servers(Path(directory)) as servers,
    ):
        seen = {name: [_outcome(check, servers.get(name)) for check in chosen] for name in names}
    _show(chosen, seen)
    return 1 if any(outcome.startswith("NO") for outcomes in seen.values() for outcome in outcomes) else 0


def _outcome(check: Check, server: Server) -> str:
    print(f"\r{server.name}: {check}"[:WIDTH].ljust(WIDTH), end="", file=sys.stderr, flush=True)
    try:
        verify(check, server)
    except Exception as error:  # noqa: BLE001 - every error goes into the table
        return f"NO: {type(error).__name__}: {error}"
    return "fails, as it must" if must_fail(check, server) else "yes"


def _show(chosen: Sequence[Check], seen: dict[str, list[str]]) -> None:
    print(file=sys.stderr)
    table = Table("check", *seen, title="The contract of a proxy backend", title_justify="left")
    for check, *outcomes in zip(chosen, *seen.values(), strict=True):
        table.add_row(str(check), *outcomes)
    for name, outcomes in seen.items():
        counts = Counter("NO" if outcome.startswith("NO") else outcome for outcome in outcomes)
        summary = ", ".join(f"{count} {outcome}" for outcome, count in counts.items())
        table.caption = f"{table.caption or ''}{name}: {summary}\n"
    Console(width=None if sys.stdout.isatty() else WIDTH).print(table)


if __name__ == "__main__":
    sys.exit(main())
