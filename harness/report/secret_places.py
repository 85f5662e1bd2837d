"""Lets `cutheal report` mask the secrets that only the test's process had learned.

A list of the secrets would add to what a bundle gives away. So the bundle records only where its raw files
have one anyway.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from cutheal import masking
from cutheal.harness.report.node_logs import TAIL_BYTES
from cutheal.harness.report.run_record import SecretPlace

SECRET_BYTES_MAX = 10_000
PLACES_MAX = 1000


def find_places(bundle: Path) -> tuple[SecretPlace, ...]:
    """Return one place for each learned secret in the logs, histories and messages of a bundle."""
    places: dict[bytes, SecretPlace] = {}
    for path in _raw_files(bundle):
        for offset, chunk in _chunks(path):
            text = chunk.decode(errors="surrogateescape")
            for found in {text[start:end] for start, end in masking.find_learned(text)}:
                secret = found.encode(errors="surrogateescape")
                if secret not in places and len(places) < PLACES_MAX:
                    places[secret] = SecretPlace(path.name, offset + chunk.find(secret), len(secret))
    return tuple(places.values())


def learn_from_places(bundle: Path, places: Iterable[SecretPlace]) -> None:
    """Learn the secrets at these places. A file that is missing cannot reach the report either."""
    files = {path.name: path for path in _raw_files(bundle)}
    for name, offset, size in list(places)[:PLACES_MAX]:
        with suppress(KeyError, OSError, ValueError), files[name].open("rb") as file:
            file.seek(offset)
            masking.learn(file.read(min(abs(size), SECRET_BYTES_MAX)).decode(errors="replace"))


def _raw_files(bundle: Path) -> list[Path]:
    return sorted([*bundle.glob("*.log"), *bundle.glob("*.jsonl")])


def _chunks(path: Path) -> Iterator[tuple[int, bytes]]:
    """Yield the part of a file that a report can show, in whole lines and with their offset."""
    with path.open("rb") as file:
        offset = file.seek(max(0, path.stat().st_size - TAIL_BYTES) if path.suffix == ".log" else 0)
        while chunk := b"".join(file.readlines(TAIL_BYTES)):
            yield offset, chunk
            offset += len(chunk)
