"""`--cutheal-report-passed` shows what a test that passed has done."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from cutheal.harness.faults.facts import FaultFacts, FaultKind, process_facts
from cutheal.harness.report.document import build_document
from cutheal.harness.report.fault_effects import fault_effects, passed_headline
from cutheal.harness.report.fault_timeline import with_downtimes
from cutheal.harness.report.headline import Timeline
from cutheal.harness.report.leaders import Leadership
from cutheal.harness.report.run_record import RunRecord, Span
from tests.fixtures.conftest import InnerRun, inner, link_server

__all__ = ["inner", "link_server"]

S = 1_000_000_000
RECORD = RunRecord(test="t", failed_ns=20 * S, clock_ns=0, has_passed=True)
ISOLATION = Span("isolate s1", 2 * S, 5 * S, fault=FaultFacts(FaultKind.ISOLATION, nodes=("s1",)))

TEST = """
import sys
from pathlib import Path

from cutheal import Command, ExternalProgram

SERVER = Command([sys.executable, "-m", "http.server", "8000"], netns=True)
PROGRAM = ExternalProgram(SERVER, connect=lambda node: node, leader=lambda _: "s2", boot_real_s=120)

@pytest.mark.cutheal_accept("idle-fault")
@pytest.mark.cluster(program=PROGRAM, nodes=2)
def test_hits_a_follower(cluster):
    cluster.wait_leader(within_s=60)
    cluster.isolate("s1")
    assert not Path("fails").exists()

def test_has_no_cluster():
    pass
"""


@pytest.mark.parametrize(
    ("successor_ns", "expected"), [(None, "no new leader"), (3 * S, "after 1.00 s"), (9 * S, "4.00 s after")]
)
def test_an_effect_says_who_led_and_when_the_successor_came(successor_ns, expected):
    leaders = [Leadership("s1", 0, None)] + ([Leadership("s3", successor_ns, None)] if successor_ns else [])
    timeline = Timeline(faults=[ISOLATION], leaders=leaders)
    [(time_ns, text)] = fault_effects(RECORD, timeline, [])
    assert time_ns == 2 * S
    assert re.search(f"3.00 s.*was s1.*{expected}", text)
    assert ("once" in passed_headline(RECORD, timeline, [])) == bool(successor_ns)


@pytest.mark.parametrize(
    ("removed", "expected"), [("s1", "led until 0.50 s"), ("s2", "not been seen to lead")]
)
def test_a_removal_says_when_its_node_had_led_and_is_credited_with_no_election(removed, expected):
    leaders = [Leadership("s1", 0, S // 2), Leadership("s3", S // 2, 5 * S), Leadership("s4", 6 * S, None)]
    removal = Span(f"{removed} removed", S, fault=process_facts(removed, "removed"))
    [(_, text)] = fault_effects(RECORD, Timeline(faults=[removal], leaders=leaders), [])
    assert expected in text
    assert "s4" not in text


def test_the_faults_of_earlier_tests_on_a_shared_cluster_are_left_out():
    record = replace(RECORD, began_ns=6 * S)
    assert fault_effects(record, Timeline(faults=with_downtimes([ISOLATION], record)), []) == []


@pytest.mark.parametrize(("last", "expected"), [("s2", "no change"), ("s3", "changed once")])
def test_the_leaders_of_shards_that_return_to_their_places_are_no_successors(last, expected):
    before = [Leadership("s1", S, 3 * S), Leadership("s2", S, 3 * S)]
    leaders = [*before, Leadership("s1", 6 * S, None), Leadership(last, 7 * S, None)]
    assert expected in passed_headline(RECORD, Timeline(faults=[ISOLATION], leaders=leaders), [])


def test_a_passed_test_gets_a_report_that_replaces_no_failure(inner: InnerRun, page):
    kept = inner.pytester.path / "kept"
    inner("--cutheal-bundles=kept", test=TEST).assert_outcomes(passed=2)
    assert not kept.exists()
    (inner.pytester.path / "fails").touch()
    inner("--cutheal-bundles=kept").assert_outcomes(passed=1, failed=1)
    (inner.pytester.path / "fails").unlink()

    result = inner("--cutheal-bundles=kept", "--cutheal-report-passed", "-n1")
    [path] = map(Path, re.findall(r"report: (\S+)", result.stdout.str()))
    assert len(list(kept.glob("*/report.html"))) == 2
    assert all((path.parent / name).exists() for name in ("s1.log", "s2.log", "private/packets.pcapng"))
    document = build_document(path.parent)
    assert document["failed"] is None
    assert [node for _, _, node, _ in document["leaders"]] == ["s2"]

    page.goto(path.as_uri())
    assert page.inner_text("h1").startswith("passed")
    assert re.search("isolate s1.*no traffic.*was s2", page.inner_text("#effects"))
    assert not page.is_visible("#failure")


def test_an_error_of_the_leader_function_is_shown_and_fails_no_passed_test(inner: InnerRun):
    test = TEST.replace('lambda _: "s2"', "lambda _: 1 / 0").replace("cluster.wait_leader(within_s=60)", "")
    result = inner("--cutheal-bundles=kept", "--cutheal-report-passed", test=test)
    result.assert_outcomes(passed=2)
    assert "ZeroDivisionError" in result.stdout.str()
