"""The command-line arguments that `explore`, `replay`, `minimize` and `sensitivity` share."""

import argparse
from pathlib import Path

from cutheal.execution.durations import duration_in_seconds
from cutheal.harness.cli.commands.output import parse_integer

DEFAULT_WORKERS = 4


def parse_duration(text: str) -> float:
    """Return a duration in seconds. argparse shows the message only of its own type of error."""
    try:
        return duration_in_seconds(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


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
    """Add `--deterministic`."""
    parser.add_argument(
        "--deterministic",
        action="store_true",
        help="run in a deterministic kernel, where the same seed reproduces the same run; "
        "requires `cutheal deterministic install`",
    )
