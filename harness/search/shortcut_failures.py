"""Tracks failures that a search has seen only on a reused or accelerated cluster.

The shortcut may have caused such a failure, or it may be a rare race, which a few repetitions of its schedule
do not bring back. Only many runs without shortcuts tell the two apart.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.search.run_protocol import RunOutcome, RunReport

PASSES_TO_DISMISS = 30
"""A test that fails once in ten runs passes this many with a probability of only 4 %."""


class ShortcutFailures:
    """Suspends the shortcuts after a failure, until enough runs have passed without them."""

    def __init__(self) -> None:
        self._passes_by_reason: dict[str, int] = {}

    @property
    def unresolved(self) -> list[str]:
        """The reasons of the failures that cannot be attributed to the shortcuts yet."""
        return [reason for reason, passes in self._passes_by_reason.items() if passes < PASSES_TO_DISMISS]

    def learn(self, run: RunReport) -> None:
        """Take a finished run into account."""
        has_failed = run.outcome is RunOutcome.FAILED and bool(run.played) and not run.is_violation
        if run.used_shortcuts:
            if has_failed:
                self._passes_by_reason.setdefault(run.reason, 0)
        elif run.outcome is RunOutcome.PASSED:
            for reason in self._passes_by_reason:
                self._passes_by_reason[reason] += 1
        elif has_failed and run.reason in self._passes_by_reason:
            # The search may set this run aside as a timeout on a busy machine, which resolves nothing.
            self._passes_by_reason[run.reason] = 0

    def restrict(self, requests: Iterable[RunRequest]) -> Iterator[RunRequest]:
        """Yield the requests lazily, without shortcuts while a failure is unresolved."""
        for request in requests:
            yield replace(request, allow_shortcuts=False) if self.unresolved else request
