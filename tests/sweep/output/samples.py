"""Results of imaginary sweeps, and a way to publish them without a terminal."""

from io import StringIO
from typing import Any, NamedTuple

from rich.console import Console

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.output.publish import OutputOptions, publish
from cutheal.harness.sweep.results import (
    Advice,
    AdviceKind,
    CallSite,
    ExcludedTest,
    Fault,
    FindingGroup,
    FindingKind,
    Frame,
    RequestOutcome,
    RequestRecord,
    Server,
    ServerTraffic,
    SiteResult,
    SiteStatus,
    SweepFinding,
    SweepResult,
)
from cutheal.outcomes.verdicts import Rating

REDIS = Server("Redis", "127.0.0.1:6379")
RETRY = Frame("redis/retry.py", 87, "Retry.call_with_retry", in_project=False)
TEST = "tests/test_stock.py::test_reserve"
UNTRUSTED = '</script><b>[bold]x[/bold]</b> "q" \\ ]]> ##[error] \x1b[31m\x00\x7f\u202e\udcff\n::error::é'
"""Text that every format must show and none may interpret."""


class Published(NamedTuple):
    new_findings: int
    output: str
    rating: Rating


def published(result: SweepResult, **options: Any) -> Published:
    output = StringIO()
    review, _ = publish(result, OutputOptions(**options), Console(file=output, width=40, color_system=None))
    return Published(len(review.new_findings), output.getvalue(), review.rating)


def call_site(function: str, line: int = 60) -> CallSite:
    frames = (Frame("shop/stock.py", line, function), Frame("shop/views.py", 12, "checkout"))
    return CallSite(f"site-{function.encode('ascii', 'ignore').hex()[:24]}", REDIS, "EXEC", frames)


def finding(function: str, line: int = 60, kind: FindingKind = FindingKind.UNSAFE_RETRY) -> SweepFinding:
    site = call_site(function, line)
    fault = Fault(site.key.removeprefix("site-"), SweepFault.LOSE_REPLY)
    return SweepFinding(
        key=f"key-{fault.id}",
        kind=kind,
        site=site,
        fault=fault,
        test=TEST,
        explanation=(f"the reply was lost, and {function} sent the request again",),
        reproduce=f"pytest {TEST} --cutheal-fault={fault.id}",
        mark=f'@pytest.mark.sweep_fault("reset", at="shop/stock.py::{function}", request="EXEC")',
        failure="AssertionError at tests/test_stock.py:9",
        requests=(
            RequestRecord(-1.5, 1, REDIS, "WATCH", site.frames[0]),
            RequestRecord(0, 1, REDIS, "EXEC", site.frames[0], RequestOutcome.REPLY_LOST),
            RequestRecord(2.25, 2, REDIS, "HELLO", None),
            RequestRecord(12, 2, REDIS, "EXEC", site.frames[0], is_repeat=True),
        ),
    )


def tried(site: CallSite) -> SiteResult:
    return SiteResult(site, SiteStatus.TRIED, TEST, 7, (SweepFault.LOSE_REQUEST, SweepFault.LOSE_REPLY))


def untried(function: str, status: SiteStatus = SiteStatus.OUT_OF_TIME) -> SiteResult:
    return SiteResult(call_site(function), status, TEST, 1)


def sweep(
    *causes: list[SweepFinding], other_sites: tuple[SiteResult, ...] = (), **fields: Any
) -> SweepResult:
    """Return a result with one group for each list of findings."""
    groups = [FindingGroup(f"cause-{cause[0].key}", cause[0].kind, RETRY, tuple(cause)) for cause in causes]
    sites = (*(tried(member.site) for cause in causes for member in cause), *other_sites)
    defaults = {
        "root": "/project",
        "servers": (ServerTraffic(REDIS, 1022, 40),),
        "fault_runs": 80,
        "tests": 10,
        "usable_tests": 9,
    }
    return SweepResult(groups=tuple(groups), sites=sites, **(defaults | fields))


def full_sweep(function: str = "reserve") -> SweepResult:
    """Return a result with something in every section. `function` appears in most of them."""
    example = finding(function)
    message = f"no timeout on any call to {REDIS}"
    advice = Advice("advice", AdviceKind.NO_TIMEOUT, message, example.site, example.fault, TEST, "pytest")
    return sweep(
        [example, finding("release", 75)],
        [finding("restock", 90, FindingKind.DUPLICATE_WRITE)],
        other_sites=(tried(call_site("count")), tried(call_site("audit")), untried(f"undo_{function}")),
        advice=(advice,),
        unconfirmed=(finding("audit"),),
        excluded_tests=(
            ExcludedTest(f"tests/test_stock.py::test_{function}_twice", "fails without a fault"),
        ),
        duration_real_s=25.2,
    )
