"""Reports which compose files cutheal accepts: `python -m tests.measurements.compose_files DIRECTORY`.

It prints a table of all YAML files below the directory that define services. Nothing is started.
"""

import sys
import warnings
from collections import Counter
from pathlib import Path

from cutheal import Compose, ProgramError
from cutheal.output.excerpt import pluralize

SERVICES = "\nservices:"


def try_file(file: Path) -> tuple[str, str]:
    """Return whether a file is accepted, and the error or the warnings."""
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        try:
            services = dict(Compose(file, profiles="*"))
        except ProgramError as refused:
            return "refused", str(refused).replace(str(file), "").strip(": ")
    notes = [str(warning.message).partition(": ")[2] for warning in warned]
    return "accepted", "; ".join([pluralize(len(services), "service"), *notes])


def main(directory: str) -> None:
    """Print the table and the totals."""
    files = sorted(path for path in Path(directory).rglob("*.y*ml") if SERVICES in f"\n{path.read_text()}")
    results = {file: try_file(file) for file in files}
    print("| file | | why |\n|---|---|---|")
    for file, (outcome, why) in results.items():
        print(f"| {file.relative_to(directory)} | {outcome} | {' '.join(why.split()).replace('|', '/')} |")
    print(
        "\n"
        + ", ".join(
            f"{count} {outcome}"
            for outcome, count in Counter(outcome for outcome, _ in results.values()).items()
        )
    )


if __name__ == "__main__":
    main(*sys.argv[1:])
