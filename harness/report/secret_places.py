"""Lets `cutheal report` mask the secrets in a bundle of release 0.15.

That release copied logs and histories as they were, and recorded where they have a secret that only the
test's process had learned.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from cutheal.harness.report.run_record import SecretPlace
from cutheal.output import masking

SECRET_BYTES_MAX = 10_000
PLACES_MAX = 1000


def learn_from_places(bundle: Path, places: Iterable[SecretPlace]) -> None:
    """Learn the secrets at these places. A file that is missing cannot reach the report either."""
    files = {path.name: path for path in (*bundle.glob("*.log"), *bundle.glob("*.jsonl"))}
    for name, offset, size in list(places)[:PLACES_MAX]:
        with suppress(KeyError, OSError, ValueError), files[name].open("rb") as file:
            file.seek(offset)
            masking.learn(file.read(min(abs(size), SECRET_BYTES_MAX)).decode(errors="replace"))
