"""Rates everything that a sweep has to say besides its findings as a gap or as a fact.

A Django test is also left out, as a gap, if it makes only direct calls and passes only when its `on_commit`
hooks do not run. A blind spot is a gap if some requests of an operation got no fault, overlapped or were not
repeated, or if its `on_commit` hooks were left out.

These are facts:

- Checks that the tests' setup rules out: those of pauses if `sleep()` is mocked, and error responses under
  HTTPS.
- Tests that use cutheal's own fixtures, or need the fault of their `sweep_fault` mark.
- Connections to system services such as Docker.
- Advice, harmless partial writes, and a library's wrong status.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from cutheal.harness.sweep.effects.exemptions import SETTING
from cutheal.harness.sweep.output import phrases
from cutheal.harness.sweep.recording.call_sites import stable_key
from cutheal.harness.sweep.results import (
    UNSTABLE_ID,
    WHY_NOT_TRIED,
    CallSite,
    FindingKind,
    SecondAttempt,
    SiteStatus,
    SweepFinding,
    SweepResult,
    WriteStatus,
)
from cutheal.outcomes.verdicts import Rating

_HOW_TO_TRY = {
    SiteStatus.NOT_REACHED: "add a test that sends the request in every run",
    SiteStatus.NOT_REPEATABLE: "make the test repeatable, or remove its data in pytest_cutheal_sweep_reset",
}


class CaveatKind(StrEnum):
    """What a sweep has left open. The values are stored in reports and in the accepted file."""

    UNTRIED_SITE = "untried_site"
    OUT_OF_TIME = "out_of_time"
    LEFT_OUT_TEST = "left_out_test"
    UNCHECKED_WRITE = "unchecked_write"
    BLIND_SPOT = "blind_spot"
    MISSING_HOOK = "missing_hook"
    BYPASSED_SERVER = "bypassed_server"
    SUSPICION = "suspicion"
    UNCONFIRMED = "unconfirmed"


@dataclass(frozen=True)
class Caveat:
    """One thing that a sweep has left open.

    Attributes:
        subject: With the kind, it makes the key. Caveats that call for one decision have the same.
        heading: What it shares with the caveats that are listed with it.
        item: Its line in that list.
        remedy: What to change, or None if it is only a fact.
        at: As in the accepted file, and so are `request` and `site`.
        message: The text of an error, which may contain secrets. Only the terminal shows it.
        finding: What is suspected. An entry that accepts the finding accepts the suspicion too.

    """

    kind: CaveatKind
    subject: str
    heading: str
    item: str
    remedy: str | None
    at: str = ""
    request: str = ""
    site: str = ""
    message: str = ""
    finding: SweepFinding | None = None

    @property
    def key(self) -> str:
        """Identifies it in the accepted file. It differs from the key of the finding that is suspected."""
        return stable_key(self.kind, self.subject)

    @property
    def rating(self) -> Rating:
        """Whether it is a gap or a fact."""
        return Rating.GAP if self.remedy else Rating.FACT


def caveats_of(result: SweepResult) -> list[Caveat]:
    """Return the gaps and the facts of a sweep."""
    sources = (_suspicions, _untried, _left_out_tests, _unchecked_writes, _blind_spots, _unseen_clients)
    return [caveat for source in sources for caveat in source(result)]


def _at_site(kind: CaveatKind, site: CallSite, heading: str, item: str, remedy: str | None) -> Caveat:
    at = f"{site.frames[0].path}::{site.frames[0].function}" if site.frames else site.endpoint or ""
    return Caveat(kind, site.key, heading, item, remedy, at, site.label, site.key)


def _suspicions(result: SweepResult) -> Iterator[Caveat]:
    for note in result.noted_findings:
        is_harmless = note.second_attempt is SecondAttempt.COMPLETES
        is_of_library = note.kind is FindingKind.WRONG_STATUS and note.cause and not note.cause.in_project
        item = f"{phrases.describe_note([note])}: {note.reproduce}"
        heading, remedy = "noted: it does no lasting harm, or only a library can change it", None
        if not (is_harmless or is_of_library):
            heading = "not decided: it is a bug unless it is intended"
            remedy = f"correct the code, or name a write that may be lost in {SETTING}"
        yield _suspected(CaveatKind.SUSPICION, note, heading, item, remedy)
    for finding in result.unconfirmed:
        heading = "not confirmed: a suspected finding did not appear in a second run"
        remedy = "run the test several times with this fault, and correct the code or the flaky test"
        yield _suspected(CaveatKind.UNCONFIRMED, finding, heading, phrases.finding_item(finding), remedy)


def _suspected(
    kind: CaveatKind, finding: SweepFinding, heading: str, item: str, remedy: str | None
) -> Caveat:
    at, request = phrases.place_of(finding)
    return Caveat(kind, finding.key, heading, item, remedy, at, request, finding.site.key, finding=finding)


def _untried(result: SweepResult) -> Iterator[Caveat]:
    """Where the time runs out depends on the machine, so all that it leaves is one gap."""
    late = [f"the timeouts and the pool of {client}" for client in result.untried_clients]
    for outcome in result.sites:
        item = phrases.untried_item(outcome.site)
        if remedy := _HOW_TO_TRY.get(outcome.status):
            heading = f"call site not tried: {WHY_NOT_TRIED[outcome.status]}"
            yield _at_site(CaveatKind.UNTRIED_SITE, outcome.site, heading, item, remedy)
        elif outcome.status is SiteStatus.OUT_OF_TIME:
            late.append(item)
        elif outcome.untried_tests:
            late.append(f"{item}, with further tests")
    remedy = "raise --cutheal-sweep-budget, use -n, or select less"
    for item in late:
        yield Caveat(CaveatKind.OUT_OF_TIME, "", "not tried: the time ran out", item, remedy)


def _left_out_tests(result: SweepResult) -> Iterator[Caveat]:
    for excluded in result.excluded_tests:
        test = excluded.test.partition("[")[0] if excluded.reason == UNSTABLE_ID else excluded.test
        yield Caveat(
            CaveatKind.LEFT_OUT_TEST,
            test,
            f"test left out: it {excluded.reason}",
            excluded.test + (f" ({excluded.failure})" if excluded.failure else ""),
            "correct the test, or deselect it" if excluded.is_unexpected else None,
            at=test,
            message=excluded.message,
        )


def _unchecked_writes(result: SweepResult) -> Iterator[Caveat]:
    untried = {outcome.site.key for outcome in result.sites if outcome.status is not SiteStatus.TRIED}
    for write in result.writes:
        if write.status is WriteStatus.UNCHECKED and write.site.key not in untried:
            heading, item = f"write not checked: {write.reason}", phrases.write_item(write)
            yield _at_site(CaveatKind.UNCHECKED_WRITE, write.site, heading, item, write.remedy)


def _blind_spots(result: SweepResult) -> Iterator[Caveat]:
    for operation in result.operations:
        for spot in operation.blind_spots:
            name, heading = operation.name, phrases.describe_blind_spot(spot)
            yield Caveat(CaveatKind.BLIND_SPOT, f"{name} {spot.name}", heading, name, spot.remedy, at=name)


def _unseen_clients(result: SweepResult) -> Iterator[Caveat]:
    """Neither a library's version nor a server's IP address is a part of the key, because they change."""
    for hook in result.missing_hooks:
        subject = f"{hook.split()[0]} {hook.split()[-1]}"
        heading, remedy = "not checked: cutheal cannot hook a library", "install a supported version"
        yield Caveat(CaveatKind.MISSING_HOOK, subject, heading, hook, remedy, at=subject)
    for traffic in result.servers:
        if not traffic.is_faulted:
            address = traffic.server.address
            heading = f"server not intercepted: {traffic.bypass_reason}"
            advice = "run the server on this machine, or name it in --cutheal-sweep-servers"
            port = address.rpartition(":")[2]
            yield Caveat(
                CaveatKind.BYPASSED_SERVER,
                port,
                heading,
                address,
                advice if traffic.is_gap else None,
                address,
            )
