"""Compares the result of a sweep with the accepted findings. Every output format renders this comparison."""

from collections.abc import Mapping
from dataclasses import dataclass

from cutheal.harness.sweep.output.accepted import AcceptedFinding
from cutheal.harness.sweep.results import FindingGroup, FindingKind, SiteStatus, SweepFinding, SweepResult

_DEEP_KINDS = (FindingKind.MISDELIVERED_REPLY, FindingKind.NO_RECOVERY)


@dataclass(frozen=True)
class Review:
    """A result, and the entries of the file of accepted findings by key."""

    result: SweepResult
    accepted: Mapping[str, AcceptedFinding]
    is_strict: bool = False

    def entry_for(self, finding: SweepFinding) -> AcceptedFinding | None:
        """Return the entry that accepts a finding, which an earlier release may have written."""
        return next((self.accepted[key] for key in _keys_of(finding) if key in self.accepted), None)

    def is_new(self, finding: SweepFinding) -> bool:
        """Return whether a finding or a note has not been accepted."""
        return self.entry_for(finding) is None

    def new_in(self, group: FindingGroup) -> list[SweepFinding]:
        """Return the findings of a group that have not been accepted, with the best example first."""
        return [finding for finding in group.findings if self.is_new(finding)]

    @property
    def new_findings(self) -> list[SweepFinding]:
        """The findings that have not been accepted."""
        return [finding for finding in self.result.findings if self.is_new(finding)]

    @property
    def accepted_findings(self) -> list[SweepFinding]:
        """The findings that appeared in this sweep and are in the file."""
        return [finding for finding in self.result.findings if not self.is_new(finding)]

    @property
    def new_groups(self) -> list[FindingGroup]:
        """The groups that have at least one new finding."""
        return [group for group in self.result.groups if self.new_in(group)]

    @property
    def accepted_groups(self) -> list[FindingGroup]:
        """The groups whose findings have all been accepted."""
        return [group for group in self.result.groups if not self.new_in(group)]

    @property
    def new_notes(self) -> list[FindingGroup]:
        """The groups of notes that have at least one member that has not been accepted."""
        return [group for group in self.result.notes if self.new_in(group)]

    @property
    def failing_findings(self) -> list[SweepFinding]:
        """What fails the run: the new findings, and in a strict sweep the new notes."""
        notes = [note for group in self.new_notes for note in self.new_in(group)]
        return self.new_findings + (notes if self.is_strict else [])

    @property
    def stale_entries(self) -> list[AcceptedFinding]:
        """The entries whose call site was tried, and no longer shows the finding."""
        tried = {outcome.site.key for outcome in self.result.sites_with(SiteStatus.TRIED)}
        # A finding that appeared once but not again may still be there.
        suspected = {key for finding in self.result.unconfirmed for key in _keys_of(finding)}
        return [
            entry
            for entry in self._unmatched_entries()
            if entry.site in tried
            and entry.key not in suspected
            and (self.result.is_deep or entry.kind not in _DEEP_KINDS)
        ]

    @property
    def unchecked_entries(self) -> list[AcceptedFinding]:
        """The entries that this sweep could not check. Their code was not tried, or no longer exists."""
        stale = set(self.stale_entries)
        return [entry for entry in self._unmatched_entries() if entry not in stale]

    def _unmatched_entries(self) -> list[AcceptedFinding]:
        found = {
            key
            for finding in (*self.result.findings, *self.result.noted_findings)
            for key in _keys_of(finding)
        }
        unmatched = [entry for key, entry in self.accepted.items() if key not in found]
        return sorted(unmatched, key=lambda entry: (entry.at, entry.request, entry.key))


def _keys_of(finding: SweepFinding) -> tuple[str, ...]:
    return finding.key, *finding.earlier_keys
