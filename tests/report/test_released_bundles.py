"""Bundles and histories of every release give the same reports and verdicts as they did when recorded.

Each directory in `released/` has the bundles that the release of that name wrote for failed tests on real
clusters, without the files that a report does not read. `expected.json` has the output of `structure_of` and
`verdicts_of` under release 0.7. A directory with its own `expected.json` comes from
`python -m tests.released.recorder`. Never edit or regenerate these files.
"""

import json
from pathlib import Path

import pytest

from cutheal.harness.checkers.history.reader import read_history
from cutheal.harness.checkers.promises import Promises
from cutheal.harness.report.document import build_document
from tests.report.structure import structure_of, verdicts_of

RELEASED = Path(__file__).parent / "released"
EXPECTED = json.loads((RELEASED / "expected.json").read_text())
WITH_HISTORY = [bundle for bundle, expected in EXPECTED.items() if "verdicts" in expected]
RECORDED = {
    f"{path.parent.name}/{name}": expected
    for path in sorted(RELEASED.glob("*/expected.json"))
    for name, expected in json.loads(path.read_text()).items()
}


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


@pytest.mark.parametrize("bundle", RECORDED)
def test_a_recorded_bundle_gives_the_report_and_the_verdict_of_its_release(bundle: str) -> None:
    assert structure_of(build_document(RELEASED / bundle)) == RECORDED[bundle]["report"]
    for model, verdict in RECORDED[bundle].get("verdicts", {}).items():
        assert verdicts_of(RELEASED / bundle / f"history-{model}.jsonl", [model]) == {model: verdict}


@pytest.mark.parametrize("path", sorted(RELEASED.glob("*/replication")), ids=lambda path: path.parent.name)
def test_the_history_of_a_replication_check_keeps_its_promises_faults_and_losses(path: Path) -> None:
    history = read_history(path / "history-eventual.jsonl")
    assert history.promises == Promises(conflicts="any", durable=False, replicas=("s1", "s2", "s3"))
    assert [(fault.facts.kind, fault.facts.sides or fault.facts.nodes) for fault in history.faults] == [
        ("partition", (("s3",), ("s1", "s2"))),
        ("partition", (("s1",), ("s2", "s3"))),
        *(("process", (node,)) for node in ("s3", "s2", "s1")),
    ]
    assert [loss.node for loss in history.losses] == ["s3", "s2", "s1"]
