"""`install` makes this environment record the lines that run, and `report` shows those that never have."""

import argparse
import sys
import sysconfig
from pathlib import Path

from tests.line_coverage.records import Records

ROOT = Path(__file__).parents[2]
RECORDS = Records(ROOT, ROOT / ".tox" / "line-records")


def install() -> None:
    RECORDS.install(Path(sysconfig.get_path("purelib")))


def report(at_least_percent: float) -> None:
    import coverage  # noqa: PLC0415 - only the environment for the report has it

    measurement = coverage.Coverage(data_file=None)
    measurement.get_data().add_lines(RECORDS.lines())
    percent = measurement.report(show_missing=True, skip_covered=True, skip_empty=True, sort="miss")
    measurement.html_report(directory=str(ROOT / ".tox" / "coverage-report"), skip_covered=True)
    print("The annotated source is in .tox/coverage-report/index.html.")
    if percent < at_least_percent:
        sys.exit(f"The tests have run {percent:.1f}% of the lines, and at least {at_least_percent:g}% must.")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.line_coverage", description=__doc__)
    parser.add_argument("action", choices=["install", "report"])
    parser.add_argument("--at-least", type=float, default=0, metavar="PERCENT", help="fail below this")
    arguments = parser.parse_args()
    if arguments.action == "install":
        install()
    else:
        report(arguments.at_least)
