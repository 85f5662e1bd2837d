"""The state that a feature keeps while one test has a cluster, and its steps at the end of that test."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple, cast

from cutheal.outcomes.verdicts import Observation


class Feature:
    """The base class of a feature's state. Each step does nothing, unless the feature overrides it."""

    def disarm(self, *, requires_events: bool) -> None:
        """End what still waits for an event. With `requires_events`, raise FaultNotApplied if none came."""

    def has_checked_since(self, since: float) -> bool:  # noqa: ARG002
        """Return whether it has checked the system since a CLOCK_MONOTONIC time."""
        return False

    def review(self, since: float, *, has_passed: bool) -> Iterable[Observation]:  # noqa: ARG002
        """Return what shows only when a test has ended. That test began at the CLOCK_MONOTONIC time."""
        return ()

    def after_teardown(self) -> None:
        """Make the cluster fit for the next test of a wider scope."""

    def before_close(self) -> Iterable[Observation]:
        """Return what can be found out only while the nodes still run."""
        return ()


class Features:
    """The features that a test has used, in that order. `features[Drills]` creates one on first use."""

    def __init__(self, *present: Feature) -> None:
        self._by_type = {type(feature): feature for feature in present}

    def __getitem__[F: Feature](self, kind: type[F]) -> F:
        return cast("F", self._by_type.setdefault(kind, kind()))

    def __iter__(self) -> Iterator[Feature]:
        return iter(list(self._by_type.values()))


class ResultRow(NamedTuple):
    """A row of a table in the run's summary: the table's name, the cells, and the reason for the verdict."""

    table: str
    cells: list[str]
    reason: str = ""
