"""The command-line arguments that `explore`, `replay`, `minimize` and `sensitivity` share."""

import argparse
import re
from pathlib import Path

from cutheal._compat.interfaces import OLD_DETERMINISTIC_FLAG
from cutheal.harness.cli.commands.output import parse_integer

DEFAULT_WORKERS = 4

SECONDS_PER_UNIT = {"": 1, "s": 1, "m": 60, "h": 3600}


def parse_duration(text: str) -> float:
    """Parse a positive duration such as `90s`, `5m` or `8h`, and return it in seconds."""
    match = re.fullmatch(r"(\d{1,9}(?:\.\d{1,9})?)\s*([smh]?)", text.strip().lower(), re.ASCII)
    if match is None or not float(match[1]):
        raise argparse.ArgumentTypeError(f"expected a time such as 90s, 5m or 8h, got {text!r}")
    return float(match[1]) * SECONDS_PER_UNIT[match[2]]


def add_bundle(parser: argparse.ArgumentParser) -> None:
    """Add the positional argument that names a bundle."""
    parser.add_argument("bundle", type=Path, metavar="BUNDLE", help="the directory that a failed test left")


def bundle_directory(bundle: Path) -> Path:
    """Return the directory of a bundle that was given either as a directory or as a schedule file in it."""
    return bundle if bundle.is_dir() else bundle.parent


def add_workers(parser: argparse.ArgumentParser, default: int | None = DEFAULT_WORKERS) -> None:
    """Add `-n`. With a default of None, the number of parallel runs adapts to the machine's load."""
    default_text = "as many as CPU and memory allow" if default is None else default
    parser.add_argument(
        "-n",
        dest="workers",
        type=parse_integer,
        default=default,
        metavar="N",
        help=f"number of parallel runs (default: {default_text})",
    )


def add_deterministic(parser: argparse.ArgumentParser) -> None:
    """Add `--deterministic`, and its hidden older name."""
    parser.add_argument(
        "--deterministic",
        action="store_true",
        help="run in a deterministic kernel, where the same seed reproduces the same run; "
        "requires `cutheal deterministic install`",
    )
    parser.add_argument(
        OLD_DETERMINISTIC_FLAG, dest="deterministic", action="store_true", help=argparse.SUPPRESS
    )
