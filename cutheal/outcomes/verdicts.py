"""The table of what cutheal notices beside a test's own assertions, and the function that applies it.

Whatever notices something adds an `Observation`, and never decides what follows from that. The pytest plugin
calls `decide` when a test ends. The manual's table is generated from `Case`.
"""

from collections.abc import Collection, Iterable
from enum import Enum, StrEnum
from typing import NamedTuple

INCONCLUSIVE = "inconclusive: "
"""The beginning of the text of each failure that is a gap."""


class Rating(StrEnum):
    """What an observation means for its test."""

    VIOLATION = "violation"
    """The system did what its promises rule out. The test fails."""
    GAP = "gap"
    """Something that the test asked for did not happen, or cutheal could not look. The test fails."""
    FACT = "fact"
    """Neither. The test is not affected."""


class Case(Enum):
    """A kind of observation. Users accept violations and gaps by their labels."""

    CHANGED_DATA = (
        "changed-data",
        Rating.VIOLATION,
        "Data vanished or changed without a write, after all nodes had agreed on it",
    )
    DIFFERING_DATA = (
        "differing-data",
        Rating.VIOLATION,
        "The nodes' data differed before a check, and still differs after it",
    )
    NO_SUCCESSOR = (
        "no-successor",
        Rating.VIOLATION,
        "The program declares a leader, but no connected majority replaced it",
    )
    DEAD_THREAD = (
        "dead-thread",
        Rating.VIOLATION,
        "A thread or task that was running before a fault died or hangs, in a node or a drill's client",
    )

    IDLE_FAULT = (
        "idle-fault",
        Rating.GAP,
        "A fault affected nothing: a cut met no traffic, a disk was not used, or no client met a failover",
    )
    UNSTARTED_FAULT = (
        "unstarted-fault",
        Rating.GAP,
        "A trigger, a nemesis, a drill or a loop over crash points never began, or ended early",
    )
    UNWATCHED_BYPASS = (
        "unwatched-bypass",
        Rating.GAP,
        "Nodes could have sent traffic around the proxies of a cut, and cutheal could not see that",
    )
    OUTSIDE_STATE = (
        "outside-state",
        Rating.GAP,
        "Nodes share their data, or keep it where a cut, a wipe or a crash point does not reach it",
    )
    UNCHECKED_DATA = (
        "unchecked-data",
        Rating.GAP,
        "A wait or a check has compared nothing, or has left out a node or data that it was meant to compare",
    )
    MISSED_ROUND = (
        "missed-round",
        Rating.GAP,
        "A check or a drill did not reach the situation that it tests, even when it tried again",
    )
    UNSTATED_PROMISE = (
        "unstated-promise",
        Rating.GAP,
        "A node refused what its system may never have promised, such as a start without its data",
    )
    FAILED_SERVICE = (
        "failed-service",
        Rating.GAP,
        "A Compose service failed at its start, or a server exited although its node still runs",
    )
    UNUSED_SETTING = (
        "unused-setting",
        Rating.GAP,
        "A `cluster` mark or `--cutheal-crash-point` did not apply to the cluster that the test started",
    )

    NOT_APPLICABLE = (
        "not-applicable",
        Rating.FACT,
        "The test's arguments or its system rule a check out. A test with only such checks is skipped",
    )
    PLATFORM_LIMIT = (
        "platform-limit",
        Rating.FACT,
        "This machine cannot do or see something, whatever the test does. The summary says it once",
    )
    DETAIL = (
        "detail",
        Rating.FACT,
        "Anything else, such as a restart by `restart=`, a wait for slots, or a client that was left open",
    )

    def __init__(self, label: str, rating: Rating, meaning: str) -> None:
        self.label = label
        self.rating = rating
        self.meaning = meaning


ACCEPTABLE = {case.label: case for case in Case if case.rating is not Rating.FACT}
"""The cases that a user can accept, by their labels."""


class Observation(NamedTuple):
    """One thing that cutheal has noticed. Unless it is a fact, its text also says what to change."""

    case: Case
    text: str
    is_doubtful: bool = False
    """Whether cutheal itself, or a limit of its view, may be the cause."""

    @property
    def rating(self) -> Rating:
        """The rating of its case. A doubt turns a violation into a gap."""
        is_weakened = self.is_doubtful and self.case.rating is Rating.VIOLATION
        return Rating.GAP if is_weakened else self.case.rating


class Observations:
    """The observations about one cluster that no test has been given yet."""

    def __init__(self) -> None:
        self._pending: list[Observation] = []

    def add(self, case: Case, *texts: str) -> None:
        """Add one observation for each text."""
        self.extend(Observation(case, text) for text in texts)

    def extend(self, observations: Iterable[Observation]) -> None:
        """Add observations."""
        self._pending += observations

    def take(self) -> list[Observation]:
        """Return the observations so far, each once, and forget them."""
        taken, self._pending = self._pending, []
        return list(dict.fromkeys(taken))


class Decision(NamedTuple):
    """What follows from the observations about a test.

    Args:
        problems: The violations, and then the gaps, that are not accepted.
        accepted: Those that are.
        facts: The other observations.
    """

    problems: list[Observation]
    accepted: list[Observation]
    facts: list[Observation]

    @property
    def is_inconclusive(self) -> bool:
        """Whether it has problems, and all of them are gaps."""
        return bool(self.problems) and self.problems[0].rating is Rating.GAP

    def explain(self) -> str:
        """Return the text of the failure: each problem, and the line that would accept it."""
        lines = [f"{problem.text} [{problem.case.label}]" for problem in self.problems]
        labels = dict.fromkeys(problem.case.label for problem in self.problems)
        lines += ["", "If that is expected, say so above the test:"]
        lines += [f'    @pytest.mark.cutheal_accept("{label}", reason="...")' for label in labels]
        return (INCONCLUSIVE if self.is_inconclusive else "") + "\n".join(lines)


def decide(observations: Iterable[Observation], accepted: Collection[Case] = ()) -> Decision:
    """Apply the table to the observations about one test.

    Example:
        decision = decide([Observation(Case.IDLE_FAULT, "isolate s1 affected no traffic")])
        assert decision.is_inconclusive
    """
    decision = Decision([], [], [])
    for observation in dict.fromkeys(observations):
        if observation.rating is Rating.FACT:
            decision.facts.append(observation)
        elif observation.case in accepted:
            decision.accepted.append(observation)
        else:
            decision.problems.append(observation)
    decision.problems.sort(key=lambda problem: problem.rating is Rating.GAP)
    return decision
