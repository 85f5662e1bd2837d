"""Compares the result of a sweep with the accepted file, and decides. Every output format renders this."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from cutheal.harness.sweep.output.accepted import AcceptedFinding
from cutheal.harness.sweep.output.caveats import Caveat, CaveatKind, caveats_of
from cutheal.harness.sweep.results import FindingGroup, FindingKind, SiteStatus, SweepFinding, SweepResult
from cutheal.outcomes.verdicts import Rating

_DEEP_KINDS = (FindingKind.MISDELIVERED_REPLY, FindingKind.NO_RECOVERY)


@dataclass(frozen=True)
class Review:
    """A result, and the entries of the accepted file by key. With `is_strict`, a stale entry fails."""

    result: SweepResult
    accepted: Mapping[str, AcceptedFinding]
    is_strict: bool = False

    @property
    def rating(self) -> Rating:
        """The verdict: the worst of what has not been accepted. With only facts, the sweep passes."""
        if self.new_findings or self.failing_entries:
            return Rating.VIOLATION
        return Rating.GAP if self.new_gaps or self.is_unfinished else Rating.FACT

    @property
    def is_unfinished(self) -> bool:
        """Whether the sweep was interrupted, or has tried nothing. Neither can be accepted."""
        return self.result.is_interrupted or not self.result.sites_with(SiteStatus.TRIED)

    def entry_for(self, item: SweepFinding | Caveat) -> AcceptedFinding | None:
        """Return the entry that accepts a finding or a gap, which an earlier release may have written."""
        return next((self.accepted[key] for key in self._keys_of(item) if key in self.accepted), None)

    def is_new(self, item: SweepFinding | Caveat) -> bool:
        """Return whether a finding, a note or a gap has not been accepted."""
        return self.entry_for(item) is None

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

    @cached_property
    def caveats(self) -> list[Caveat]:
        """The gaps and the facts."""
        return caveats_of(self.result)

    @property
    def gaps(self) -> list[Caveat]:
        """The gaps, whether or not they have been accepted."""
        return [caveat for caveat in self.caveats if caveat.rating is Rating.GAP]

    @property
    def new_gaps(self) -> list[Caveat]:
        """The gaps that have not been accepted."""
        return [gap for gap in self.gaps if self.is_new(gap)]

    @property
    def harmless_caveats(self) -> list[Caveat]:
        """The facts, and the gaps that have been accepted."""
        return [item for item in self.caveats if item.rating is Rating.FACT or not self.is_new(item)]

    @property
    def stale_entries(self) -> list[AcceptedFinding]:
        """The entries whose call site, test or operation was tried, and no longer needs them."""
        result = self.result
        tried = {outcome.site.key for outcome in result.sites_with(SiteStatus.TRIED)}
        tried |= {write.site.key for write in result.writes} - {outcome.site.key for outcome in result.sites}
        finished = {operation.name for operation in result.operations if not operation.untried_sites}
        # A finding that appeared once but not again may still be there, and so may appear in any sweep.
        suspected = {key for finding in result.unconfirmed for key in self._keys_of(finding)}

        def is_stale(entry: AcceptedFinding) -> bool:
            if entry.kind == CaveatKind.LEFT_OUT_TEST:
                return entry.at in result.passed_tests
            if entry.kind == CaveatKind.BLIND_SPOT:
                return entry.at in finished
            if entry.kind == CaveatKind.UNCONFIRMED or entry.key in suspected:
                return False
            return entry.site in tried and (result.is_deep or entry.kind not in _DEEP_KINDS)

        return list(filter(is_stale, self._unmatched_entries()))

    @property
    def failing_entries(self) -> list[AcceptedFinding]:
        """The stale entries of a strict sweep."""
        return self.stale_entries if self.is_strict else []

    @property
    def unchecked_entries(self) -> list[AcceptedFinding]:
        """The entries that this sweep could not check. Their code was not tried, or no longer exists."""
        stale = set(self.stale_entries)
        return [entry for entry in self._unmatched_entries() if entry not in stale]

    def _unmatched_entries(self) -> list[AcceptedFinding]:
        findings = (*self.result.findings, *self.result.noted_findings)
        found = {key for finding in findings for key in self._keys_of(finding)}
        found |= {gap.key for gap in self.gaps}
        unmatched = [entry for key, entry in self.accepted.items() if key not in found]
        return sorted(unmatched, key=lambda entry: (entry.at, entry.request, entry.key))

    @cached_property
    def _suspicion_keys(self) -> dict[str, str]:
        return {caveat.finding.key: caveat.key for caveat in self.caveats if caveat.finding}

    def _keys_of(self, item: SweepFinding | Caveat) -> tuple[str, ...]:
        if isinstance(item, Caveat):
            return self._keys_of(item.finding) if item.finding else (item.key,)
        return self._suspicion_keys.get(item.key, item.key), item.key, *item.earlier_keys
