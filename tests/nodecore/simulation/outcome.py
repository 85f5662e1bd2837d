"""The result of running one schedule."""

from dataclasses import dataclass


class Violation(AssertionError):
    """The simulated cluster violated a safety or liveness property."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The first violation of a run, if there was one, and how much simulated time the run covered."""

    violation: str | None
    simulated_s: float
