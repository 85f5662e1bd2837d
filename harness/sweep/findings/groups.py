"""Groups findings by the decision that they call for, and puts the worst first."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace

from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.findings.descriptions import CausedFinding, FindingWriter
from cutheal.harness.sweep.findings.keys import family_of, finding_key
from cutheal.harness.sweep.recording.call_sites import stable_key
from cutheal.harness.sweep.results import CallSite, FindingGroup, FindingKind, SecondAttempt, SweepFinding

_KIND_RANKS = {kind: rank for rank, kind in enumerate(FindingKind)}
_FIRST_RANKS = (SecondAttempt.FAILS, SecondAttempt.NOT_MADE)


class FindingList:
    """The findings and the notes of a sweep, with one for each bug however many call sites show it."""

    def __init__(self, writer: FindingWriter) -> None:
        self._writer = writer
        self._confirmed: dict[str, CausedFinding] = {}
        self._unconfirmed: dict[str, SweepFinding] = {}

    def is_known(self, suspect: Suspect) -> bool:
        """Return whether the same bug has been confirmed already. A note never stands for a finding."""
        known = self._confirmed.get(finding_key(suspect))
        return known is not None and (suspect.is_note or not known.is_note)

    def add(self, confirmed: Iterable[Suspect], unconfirmed: Iterable[Suspect], site: CallSite) -> None:
        """Add the suspects of one call site. Of those that are the same bug, the most serious is kept."""
        for suspect in sorted(confirmed, key=lambda suspect: _KIND_RANKS[suspect.kind]):
            if not self.is_known(suspect):
                self._confirmed[finding_key(suspect)] = self._writer.finding(suspect, site)
        for suspect in sorted(unconfirmed, key=lambda suspect: _KIND_RANKS[suspect.kind]):
            if not suspect.is_note:
                self._unconfirmed.setdefault(
                    finding_key(suspect), self._writer.finding(suspect, site).finding
                )

    def unconfirmed(self) -> tuple[SweepFinding, ...]:
        """Return the suspected findings that no call site has confirmed."""
        return tuple(finding for key, finding in self._unconfirmed.items() if key not in self._confirmed)

    def groups(self) -> tuple[FindingGroup, ...]:
        """Return the findings."""
        return _group(caused for caused in self._confirmed.values() if not caused.is_note)

    def notes(self) -> tuple[FindingGroup, ...]:
        """Return the notes."""
        return _group(caused for caused in self._confirmed.values() if caused.is_note)

    def routes_without_transaction(self) -> set[str]:
        """Return the routes with a partial write that one transaction would prevent."""
        partial = (
            caused.finding for caused in self._confirmed.values() if caused.is_sql_only and not caused.is_note
        )
        return {finding.site.endpoint for finding in partial if finding.site.endpoint}


def _joined_by_writer(findings: list[CausedFinding]) -> Iterator[CausedFinding]:
    """A function that can lose several writes needs one transaction, and not a decision about each."""
    for caused in findings:
        causes = {other.cause_key for other in findings if caused.writer and other.writer == caused.writer}
        yield replace(caused, cause_key=stable_key("cause", caused.writer)) if len(causes) > 1 else caused


def _group(findings: Iterable[CausedFinding]) -> tuple[FindingGroup, ...]:
    findings = _joined_by_writer(list(findings))
    by_cause: dict[str, list[CausedFinding]] = defaultdict(list)
    # A child process has no stack. It most likely runs the code that sends the same request elsewhere.
    cause_of_request: dict[tuple[FindingKind, str], str] = {}
    for caused in sorted(findings, key=lambda caused: (not _has_place(caused), _order(caused.finding))):
        request = (family_of(caused.finding.kind), caused.finding.site.label)
        known_cause = cause_of_request.setdefault(request, caused.cause_key)
        by_cause[caused.cause_key if _has_place(caused) else known_cause].append(caused)
    groups = [
        FindingGroup(
            key,
            first.finding.kind,
            first.cause,
            (first.finding, *(item.finding for item in others)),
            first.summary,
        )
        for key, (first, *others) in by_cause.items()
    ]
    return tuple(sorted(groups, key=lambda group: _rank(group.findings[0])))


def _has_place(caused: CausedFinding) -> bool:
    return caused.cause is not None or caused.finding.site.endpoint is not None


def _rank(finding: SweepFinding) -> tuple[int, int]:
    """A partial write that a second attempt does not repair is as bad as a lost write."""
    if finding.second_attempt in _FIRST_RANKS:
        return _KIND_RANKS[FindingKind.LOST_WRITE], 1 + _FIRST_RANKS.index(finding.second_attempt)
    return _KIND_RANKS[finding.kind], 0


def _order(finding: SweepFinding) -> tuple[object, ...]:
    places = [(frame.path, frame.line) for frame in finding.site.frames]
    return _rank(finding), not places, places, finding.site.endpoint or "", finding.key
