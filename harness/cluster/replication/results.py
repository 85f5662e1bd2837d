"""The result of a replication check, and what the summary of a run says about it."""

from dataclasses import dataclass, field

from cutheal.verdicts import Case, Observation


@dataclass(slots=True)
class ReplicationResult:
    """The verdict of one call of `cluster.check_replication`, and how much it has tested.

    Example:
        assert cluster.check_replication("partition", STORE).verdict == "passed"

    Args:
        scenario: The name of the scenario.
        verdict: "passed"; "not tested" if the faults have not reached the replication; or "not applicable"
            if the arguments rule the scenario out. The summary also has "failed" and "not finished".
        keys: The number of keys that were checked.
        sent: The number of writes and deletes during the faults.
        acknowledged: How many of those were acknowledged.
        notes: What could not be tried or compared, and the reason for a verdict other than "passed". The
            scenarios with a large backlog or with crash points add what they have measured.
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
        self._observations: dict[str, Observation] = {}
        self._problem = ""

    def note(self, text: str, evidence: str | None = None) -> None:
        """Say that the check shows less than it seems to. Only the first evidence is kept."""
        self._add(Case.DETAIL, text, evidence)

    def note_limit(self, text: str) -> None:
        """Like `note`, for a fact that follows from the arguments. The summary says it once for a run."""
        self._add(Case.DETAIL, text)

    def note_limit_of_system(self, text: str) -> None:
        """Tell the summary alone what holds for every check of a system, and so is no note about this one."""
        self._observations[text] = Observation(Case.DETAIL, text)

    def add_figures(self, text: str) -> None:
        """Tell the test alone what the check has measured."""
        self.result.notes.append(text)

    def note_not_tested(self, text: str, evidence: str | None = None) -> None:
        """Give a reason why the check cannot pass, although it has found nothing wrong."""
        self._add(Case.MISSED_ROUND, text, evidence)

    def fail(self, problem: str) -> None:
        """End the check with a failure. The summary groups checks with the same problem."""
        self.result.verdict = "failed"
        self._problem = problem

    def withdraw_failure(self) -> None:
        """Forget a failure, if there was one, because cutheal itself may have caused it."""
        self.result.verdict = "not finished"
        self._problem = ""

    def rule_out(self, reason: str) -> None:
        """End the check before it has begun."""
        self.result.verdict = "not applicable"
        self._add(Case.NOT_APPLICABLE, reason)

    def conclude(self) -> None:
        """End a check in which every step has passed."""
        self.result.verdict = "not tested" if self.reasons_not_tested else "passed"

    @property
    def reasons_not_tested(self) -> list[str]:
        """Why the check cannot pass."""
        return self._texts(Case.MISSED_ROUND)

    @property
    def observations(self) -> list[Observation]:
        """What the check has observed, each with the name of the scenario."""
        return [
            found._replace(text=f"{self.result.scenario}: {found.text}")
            for found in self._observations.values()
        ]

    @property
    def row(self) -> list[str]:
        """The cells of the check in the summary's table."""
        result, verdict = self.result, self.result.verdict
        if verdict == "failed" and self.has_scenario_passed:
            verdict += " after the scenario"
        acknowledged = f"{result.acknowledged} of {result.sent}"
        return [result.scenario, verdict, str(result.keys), acknowledged, self.longest_fault, self._problem]

    def _add(self, case: Case, text: str, evidence: str | None = None) -> None:
        if text not in self._observations:
            self._observations[text] = Observation(case, f"{text}: {evidence}" if evidence else text)
            self.result.notes.append(self._observations[text].text)

    def _texts(self, case: Case) -> list[str]:
        return [found.text for found in self._observations.values() if found.case is case]
