"""Which caveats are gaps, how they are accepted, and that every format has the same verdict."""

import json
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace

from cutheal.harness.sweep.results import (
    BlindSpot,
    ExcludedTest,
    FindingKind,
    OperationResult,
    SecondAttempt,
    Server,
    ServerTraffic,
    SiteStatus,
    SweepResult,
    WriteResult,
    WriteStatus,
)
from cutheal.outcomes.verdicts import Rating
from tests.sweep.output.samples import TEST, call_site, finding, published, sweep, tried, untried

RESERVE = finding("reserve")
WRITE = WriteResult(RESERVE.site, TEST, WriteStatus.UNCHECKED, "it is unreadable")
SPOT = BlindSpot((FindingKind.LOST_WRITE,), "it is unreadable", "unreadable")
BYPASSED = ServerTraffic(Server("a server", "192.0.2.7:5432"), 0, 0, is_faulted=False)


def clean(*other_sites: Any, **fields: Any) -> SweepResult:
    return sweep(other_sites=(tried(RESERVE.site), *other_sites), **fields)


GAPS = {
    "not reached": clean(untried("refund", SiteStatus.NOT_REACHED)),
    "not repeatable": clean(untried("refund", SiteStatus.NOT_REPEATABLE)),
    "out of time": clean(untried("refund")),
    "further tests": clean(replace(tried(call_site("refund")), untried_tests=1)),
    "client": clean(untried_clients=("redis (Redis)",)),
    "test": clean(excluded_tests=(ExcludedTest(TEST, "fails without a fault"),)),
    "write": clean(writes=(replace(WRITE, remedy="open it"),)),
    "blind spot": clean(operations=(OperationResult(TEST, blind_spots=(replace(SPOT, remedy="open it"),)),)),
    "hook": clean(missing_hooks=("flask 0.1 has no Flask.wsgi_app",)),
    "server": clean(servers=(replace(BYPASSED, is_gap=True),)),
    "suspicion": clean(notes=sweep([RESERVE]).groups),
    "unconfirmed": clean(unconfirmed=(RESERVE,)),
}
FACTS = {
    "test": clean(excluded_tests=(ExcludedTest(TEST, "uses cutheal", is_unexpected=False),)),
    "write": clean(writes=(WRITE,)),
    "blind spot": clean(operations=(OperationResult(TEST, blind_spots=(SPOT,)),)),
    "server": clean(servers=(BYPASSED,)),
    "note": clean(notes=sweep([replace(RESERVE, second_attempt=SecondAttempt.COMPLETES)]).groups),
}


@pytest.fixture(autouse=True)
def on_github(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)


def rating_of(result: SweepResult, directory: Path, **options: bool) -> Rating:
    """Return the verdict, after checking that all formats agree with it."""
    paths = {f"{name}_path": directory / name for name in ("json", "junit", "html", "accepted")}
    _, output, rating = published(result, **paths, **options)
    suite = ET.parse(paths["junit_path"]).getroot()[0]
    assert json.loads(paths["json_path"].read_text())["rating"] == rating
    assert ((suite.get("failures"), suite.get("errors")) == ("0", "0")) == (rating is Rating.FACT)
    assert output.splitlines()[-1].startswith("inconclusive: ") == (rating is Rating.GAP)
    assert ("::error" not in output) == (rating is Rating.FACT)
    return rating


@pytest.mark.parametrize("result", GAPS.values(), ids=list(GAPS))
def test_a_gap_is_inconclusive_until_it_is_accepted(result: SweepResult, tmp_path: Path) -> None:
    assert rating_of(result, tmp_path) is Rating.GAP
    assert rating_of(result, tmp_path, accept=True) is Rating.FACT
    assert rating_of(result, tmp_path, is_strict=True) is Rating.FACT


@pytest.mark.parametrize("result", FACTS.values(), ids=list(FACTS))
def test_a_fact_passes_and_is_listed_only_in_verbose_output(result: SweepResult, tmp_path: Path) -> None:
    assert rating_of(result, tmp_path) is Rating.FACT
    assert "\n  " not in published(result).output
    assert "\n  " in published(result, verbosity=1).output


@pytest.mark.parametrize("name", ["suspicion", "unconfirmed"])
def test_an_accepted_doubt_does_not_hide_the_finding(name: str, tmp_path: Path) -> None:
    rating_of(GAPS[name], tmp_path, accept=True)
    assert rating_of(sweep([RESERVE]), tmp_path) is Rating.VIOLATION


def test_an_accepted_call_site_does_not_hide_another(tmp_path: Path) -> None:
    rating_of(GAPS["not reached"], tmp_path, accept=True)
    assert rating_of(clean(untried("bill", SiteStatus.NOT_REACHED)), tmp_path) is Rating.GAP


@pytest.mark.parametrize(
    "result", [sweep(other_sites=(untried("refund"),)), clean(untried("refund"), is_interrupted=True)]
)
def test_the_gaps_of_an_unfinished_sweep_are_not_accepted(result: SweepResult, tmp_path: Path) -> None:
    assert published(result, accepted_path=tmp_path / "accepted", accept=True).rating is Rating.GAP
    assert not (tmp_path / "accepted").exists()


@pytest.mark.parametrize(
    "before", [sweep([RESERVE]), *(GAPS[name] for name in ("not reached", "test", "write", "blind spot"))]
)
def test_only_a_strict_sweep_fails_an_entry_that_is_not_needed(before: SweepResult, tmp_path: Path) -> None:
    rating_of(before, tmp_path, accept=True)
    after = clean(
        tried(call_site("refund")), passed_tests=frozenset([TEST]), operations=(OperationResult(TEST),)
    )
    assert rating_of(after, tmp_path) is Rating.FACT
    assert rating_of(after, tmp_path, is_strict=True) is Rating.VIOLATION
