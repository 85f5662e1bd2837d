"""The result of a replication check, and what the summary of a run says about it."""

from dataclasses import dataclass, field

from cutheal.harness.cluster.features import ResultRow
from cutheal.outcomes.verdicts import Case, Observation, Rating, decide


class CannotGoOn(Exception):
    """Ends a check early, for a gap that it has observed."""


@dataclass(slots=True)
class ReplicationResult:
    """The verdict of one call of `cluster.check_replication`, and how much it has tested.

    Example:
        assert cluster.check_replication("partition", STORE).verdict == "passed"

    Args:
        scenario: The name of the scenario.
        verdict: "passed"; "failed" for a named violation; "not tested" for a gap; or "not applicable" if the
            arguments or the store rule the scenario out. A violation or a gap fails the test when it ends,
            unless the test accepts it. The summary also has "not finished".
        keys: The number of keys that were checked.
        sent: The number of writes and deletes during the faults.
        acknowledged: How many of those were acknowledged.
        notes: The text of each violation, gap and fact, such as what was left out or measured.
    """

    scenario: str
    verdict: str = "not finished"
    keys: int = 0
    sent: int = 0
    acknowledged: int = 0
    notes: list[str] = field(default_factory=list)


class ResultBuilder:
    """Builds the result of a check, and its observations."""

    def __init__(self, scenario: str) -> None:
        self.result = ReplicationResult(scenario)
        self.has_scenario_passed = False
        self.longest_fault = "-"
        """The measured duration of the scenario's longest fault, for the summary."""
        self.failure: str | None = None
        """The problem for which an error is about to end the check. The summary groups equal ones."""
        self.observed: dict[str, Observation] = {}
        """The observations so far, by their texts without the evidence."""

    def observe(
        self, case: Case, text: str, evidence: str | None = None, *, is_doubtful: bool = False
    ) -> None:
        """Add an observation. Of those with the same text, only the first is kept."""
        found = Observation(case, f"{text}: {evidence}" if evidence else text, is_doubtful)
        self.observed.setdefault(text, found)

    def note_fact(self, text: str, evidence: str | None = None) -> None:
        """Add an observation that fails no test."""
        self.observe(Case.DETAIL, text, evidence)

    def conclude(self, *, has_raised: bool) -> list[Observation]:
        """Complete the result, and return the observations for the test.

        An error has told the test already that the check did not pass, so it leaves only facts.
        """
        result, observed = self.result, list(self.observed.values())
        result.notes += [found.text for found in observed]
        problems = decide(observed).problems
        if has_raised:
            result.verdict = "failed" if self.failure else "not finished"
            observed = [Observation(Case.DETAIL, found.text) for found in observed]
        elif problems:
            result.verdict = "failed" if problems[0].rating is Rating.VIOLATION else "not tested"
        elif any(found.case is Case.NOT_APPLICABLE for found in observed):
            result.verdict = "not applicable"
        else:
            result.verdict = "passed"
        return [found._replace(text=f"{result.scenario}: {found.text}") for found in observed]

    @property
    def row(self) -> ResultRow:
        """The row of the check in the summary's table."""
        result, verdict, failure = self.result, self.result.verdict, self.failure or ""
        if failure and self.has_scenario_passed:
            verdict += " after the scenario"
        acknowledged = f"{result.acknowledged} of {result.sent}"
        cells = [result.scenario, verdict, str(result.keys), acknowledged, self.longest_fault]
        return ResultRow("replication", cells, failure)
