"""Bundles and histories of every release give the same reports and verdicts as they did in release 0.7.

Each directory in `released/` has the bundles that the release of that name wrote for failed tests on real
clusters, without the files that a report does not read. `expected.json` has the output of `structure_of` and
`verdicts_of` under release 0.7. Never edit or regenerate these files.
"""

import json
from pathlib import Path

import pytest

from cutheal.harness.checkers.history.reader import read_history
from cutheal.harness.report.document import build_document
from tests.report.structure import structure_of, verdicts_of

RELEASED = Path(__file__).parent / "released"
EXPECTED = json.loads((RELEASED / "expected.json").read_text())
WITH_HISTORY = [bundle for bundle, expected in EXPECTED.items() if "verdicts" in expected]


@pytest.mark.parametrize("bundle", EXPECTED)
def test_an_old_bundle_gives_the_same_report(bundle: str) -> None:
    assert structure_of(build_document(RELEASED / bundle)) == EXPECTED[bundle]["report"]


@pytest.mark.parametrize("bundle", WITH_HISTORY)
def test_an_old_history_gets_the_same_verdicts(bundle: str) -> None:
    assert verdicts_of(RELEASED / bundle / "history.jsonl") == EXPECTED[bundle]["verdicts"]


@pytest.mark.parametrize("bundle", WITH_HISTORY)
def test_the_facts_of_old_faults_are_recovered(bundle: str) -> None:
    faults = read_history(RELEASED / bundle / "history.jsonl").faults
    assert [
        (fault.facts.kind, fault.facts.endpoints, fault.facts.cut or fault.facts.state) for fault in faults
    ] == [
        ("partition", ("s1", "s2", "s3"), "blackhole"),
        ("one-way", ("s1", "s2"), "hold"),
        ("grudge", (), "blackhole"),
        ("isolation", ("s2",), "slow(5,0)"),
        ("process", ("s2",), "paused"),
        ("isolation", ("s3",), "blackhole"),
        ("process", ("s1",), "killed"),
    ]
