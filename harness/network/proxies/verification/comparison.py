"""Compares what was observed on the links with what the active faults should produce."""

from collections.abc import Iterable, Mapping

from msgspec import Struct, structs

from cutheal.harness.faults.effects import Effects
from cutheal.harness.faults.ledger import Wanted
from cutheal.harness.faults.node_links import Link
from cutheal.harness.network.proxies.verification.expectations import configured_trip, expected_reading
from cutheal.harness.network.proxies.verification.matrix import (
    Cell,
    Evidence,
    FaultNotApplied,
    Matrix,
    Reading,
)


class VerificationResult(Struct, frozen=True):
    """The expected and the observed readings, with one line in `mismatches` for each link that is wrong."""

    expected: tuple[Cell, ...] = ()
    seen: tuple[Cell, ...] = ()
    mismatches: tuple[str, ...] = ()

    def __add__(self, other: VerificationResult) -> VerificationResult:
        return VerificationResult(
            self.expected + other.expected, self.seen + other.seen, self.mismatches + other.mismatches
        )

    def require_match(self, action: str) -> Matrix:
        """Return the observed matrix, or raise `FaultNotApplied` if there is a mismatch."""
        if self.mismatches:
            raise self.error(action)
        return Matrix(self.seen)

    def error(self, action: str) -> FaultNotApplied:
        """Return the error that describes the mismatches."""
        return FaultNotApplied(action, self.mismatches, Matrix(self.expected), Matrix(self.seen))


def compare(
    links: Iterable[Link],
    wanted: Wanted,
    configured: Mapping[str, Effects | None],
    config_mismatches: Mapping[str, str],
    probed: Mapping[str, Reading],
) -> VerificationResult:
    """Compare each link with its wanted effects. The keys of all mappings are link names.

    Args:
        links: all links.
        wanted: the desired effects.
        configured: the effects that the backend reports, or None for a missing proxy.
        config_mismatches: what is already known to be wrong from the backend's configuration.
        probed: the readings of the links that were probed.
    """
    seen, expected, mismatches = {}, {}, []
    for link in links:
        reading = seen[link] = _combine(probed.get(link.name), configured[link.name])
        expected[link] = expected_reading(wanted[link.name], reading.evidence)
        config_mismatch = config_mismatches.get(link.name)
        probe_mismatch = reading.describe_mismatch(expected[link])
        if details := [text for text in (config_mismatch, probe_mismatch) if text is not None]:
            mismatches.append(f"{link.name}: {'; '.join(details)}")
    return VerificationResult(cells_of(expected), cells_of(seen), tuple(mismatches))


def cells_of(readings: Mapping[Link, Reading]) -> tuple[Cell, ...]:
    """Return the matrix cells for these readings."""
    return tuple(Cell(link.source, link.target, link.table, reading) for link, reading in readings.items())


def _combine(probed: Reading | None, configured: Effects | None) -> Reading:
    """Fill in from the backend's configuration what the probes could not observe."""
    if configured is None:
        return probed or Reading()
    if probed is None:
        return expected_reading(configured, Evidence.LINK_SERVER)
    return structs.replace(probed, configured=configured_trip(configured, probed.evidence))
