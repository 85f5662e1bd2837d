"""What a replication check tells the user: its progress, its summary, and how to repeat a failure."""

import re

import pytest

from cutheal import LONG_SCENARIOS, SCENARIOS, ConditionNotMet, read_history
from cutheal.fixtures.reporting import check_tables
from cutheal.harness.cluster import progress
from cutheal.harness.cluster.replication.fault_kinds import SCENARIOS_BY_KIND
from tests.fixtures.conftest import inner, link_server
from tests.replication.stores import quirks
from tests.replication.subjects import KEYS, on_store

__all__ = ["inner", "link_server"]

pytestmark = pytest.mark.takes_long

INNER_TESTS = """
import pytest
from tests.replication.stores import quirks
from tests.replication.subjects import KEYS, on_store

BRIEFLY = {"stories": ["delete"], "for_s": 0.3}

@on_store(quirks.ReadOnlyAfterARestart)
@pytest.mark.parametrize("scenario", ["no_fault", "node_paused"])
def test_restart(cluster, scenario):
    cluster.check_replication(scenario, KEYS, within_s=1.5, **BRIEFLY)

@on_store(quirks.FirstNodeOnly)
@pytest.mark.parametrize("scenario", ["no_fault", "node_paused"])
def test_primary(cluster, scenario):
    cluster.check_replication(scenario, KEYS, nodes=["s1"], durable=False, **BRIEFLY)

@on_store(quirks.Silent)
def test_idle(cluster):
    cluster.check_replication("partition", KEYS, nodes=["s1"], stories=["untouched"], for_s=0.3)
"""


def stories_played(cluster):
    keys = {operation.key for operation in read_history(cluster.histories[-1]).operations}
    return {re.sub(r"-\d+-\d+.*", "", key) for key in keys} - {"first-write", "first-delete"}


@pytest.mark.slow
def test_the_summary_says_each_weakness_once_and_has_the_facts_with_v(inner, pytester):
    pytester.makepyfile(test_store=INNER_TESTS)
    result = inner("-v", "-k", "not idle")
    result.assert_outcomes(passed=2, failed=2)
    summary = result.stdout.str().partition("= replication checks =")[2].partition("= short test summary")[0]
    assert len(re.findall(r"test_restart\S+ +\w+ +failed after", summary)) == 2
    assert len(re.findall(r"test_primary\S+ +\w+ +passed +\d", summary)) == 2
    assert re.findall(r"2 checks \((.*)\):\n.*restarted", summary) == ["no_fault, node_paused"]
    assert result.stdout.str().count("s1 was never emptied") == 2
    assert [summary.count(f"({scenario})") for scenario in LONG_SCENARIOS] == [1] * 5


@pytest.mark.parametrize(
    ("verdict", "is_recommended"),
    [("passed", False), ("failed", False), ("not applicable", False), ("not tested", True)],
)
def test_the_summary_recommends_a_scenario_until_it_has_settled_its_kind_of_fault(verdict, is_recommended):
    [(_, text)] = check_tables.REPLICATION.footer([("test", "far_behind", verdict, "1", "1 of 1", "1 s")])
    assert ("(far_behind)" in text) is is_recommended
    assert "(long_partition)" in text


def test_the_summary_recommends_nothing_after_all_scenarios():
    rows = [("test", scenario, "passed") for scenario in (*SCENARIOS, *LONG_SCENARIOS, "clock_skew")]
    assert list(check_tables.REPLICATION.footer(rows)) == []
    assert {name for names in SCENARIOS_BY_KIND.values() for name in names} <= {row[1] for row in rows}


@pytest.mark.slow
def test_a_check_that_has_tested_nothing_fails_its_test_and_has_that_in_its_row(inner, pytester):
    pytester.makepyfile(test_store=INNER_TESTS)
    for options, outcome in (([], "failed"), (["--cutheal-accept=idle-fault"], "passed")):
        result = inner("-k", "idle", *options)
        result.assert_outcomes(**{outcome: 1})
        result.stdout.re_match_lines([r"test_store.py::test_idle +partition +not tested"])


@on_store(quirks.KeepsDeletesToItself)
def test_a_slow_check_says_what_it_waits_for(cluster, monkeypatch):
    lines = []
    monkeypatch.setattr(progress, "LONG_WAIT_REAL_S", 0.5)
    monkeypatch.setattr(progress, "WAIT_INTERVAL_REAL_S", 0.5)
    monkeypatch.setattr(cluster["s1"].state, "on_progress", lines.append)
    with pytest.raises(AssertionError):
        cluster.check_replication("bridge", KEYS, within_s=2)
    assert re.search(r"bridge.*step 1 .*waiting.*first-delete-1-4", lines[-1])


@on_store()
def test_a_healthy_check_reports_only_its_steps(cluster, monkeypatch):
    lines = []
    monkeypatch.setattr(progress, "STEP_INTERVAL_REAL_S", 0)
    monkeypatch.setattr(progress, "LONG_WAIT_REAL_S", 600)
    monkeypatch.setattr(cluster["s1"].state, "on_progress", lines.append)
    cluster.check_replication("partition", KEYS, stories=["update"], for_s=0.3)
    assert any("step 2 " in line for line in lines)
    assert [line for line in lines if "waiting" in line or "update-1-" in line] == []


@pytest.mark.slow
@on_store()
def test_the_summary_has_the_measured_duration_of_the_longest_fault(cluster):
    """`flapping` keeps no fault for as long as `for_s`."""
    cluster.check_replication("flapping", KEYS, stories=["update"], for_s=2, durable=False)
    cuts = [fault for fault in read_history(cluster.histories[-1]).faults if fault.facts.cut]
    longest_s = max(cut.until_ns - cut.since_ns for cut in cuts) / 1e9
    (row,) = cluster.parts.result_rows
    assert float(row.cells[-1].removesuffix(" s")) == pytest.approx(longest_s, abs=0.06)


@on_store()
def test_the_summary_counts_the_changes_of_a_round_that_fails(cluster):
    def give_up(run):
        run.play()
        raise KeyError

    with pytest.raises(KeyError):
        cluster.check_replication(give_up, KEYS, stories=["update"], for_s=0.3)
    (row,) = cluster.parts.result_rows
    acknowledged, sent = map(int, row.cells[3].split(" of "))
    assert acknowledged == sent > 0


def failure_of(cluster, scenario, **arguments):
    with pytest.raises(AssertionError) as failure:
        cluster.check_replication(scenario, KEYS, **{"for_s": 0.5, "within_s": 2, **arguments})
    return str(failure.value)


def names_s1(_api):
    return "s1"


@pytest.mark.slow
@pytest.mark.parametrize(
    "reads",
    [
        pytest.param("own", marks=on_store(quirks.StopsPullingAfterACut, leader=names_s1)),
        pytest.param("own", marks=on_store(quirks.StopsPullingAfterACut, leader=names_s1, data=None)),
        pytest.param("of_s1", marks=on_store(quirks.StopsPullingAndReadsElsewhere, leader=names_s1)),
    ],
)
def test_a_failure_begins_with_a_stuck_node_and_quotes_the_logs(cluster, reads):
    message = failure_of(cluster, "partition", nodes=["s1"], stories=["update", "create"])
    assert message.startswith("s3 has shown no change")
    assert ("own contents" in message) is (reads == "of_s1")
    assert re.search(r"s3 .*\n +\d+ times: pull \d+ failed", message)
    assert re.search(r"leader s1 .*\n +\d+ times: warning: s3 is behind", message)


@on_store(quirks.WarnsAndServesNoReads)
def test_a_failure_quotes_the_one_warning_and_no_harmless_line(cluster):
    message = failure_of(cluster, "crash_in_partition", stories=["create"])
    assert "orphaned" in message
    assert "route is up" not in message


@on_store(quirks.WarnsAndDiscardsItsData)
def test_other_failures_quote_a_new_warning_too(cluster):
    with pytest.raises(ValueError, match="durable=False") as refusal:
        cluster.check_replication("partition", KEYS, for_s=0.2, within_s=1)
    assert "orphaned" in str(refusal.value)
    with pytest.raises(ConditionNotMet, match="orphaned"):
        cluster.wait_until(lambda: 1, 2, within_s=0.1)


@on_store(quirks.KeepsDeletesToItselfAfterACut)
def test_a_node_that_gets_only_some_changes_is_not_called_stuck(cluster):
    assert failure_of(cluster, "partition", stories=["update", "delete"]).startswith("The nodes differ")


@pytest.mark.slow
@pytest.mark.parametrize(
    "has_come_back",
    [
        pytest.param(False, marks=on_store(quirks.IgnoresDeletes)),
        pytest.param(False, marks=on_store(quirks.IgnoresDeletesDuringACut)),
        pytest.param(True, marks=on_store(quirks.ForgetsDeletesInARestart)),
    ],
)
def test_a_value_is_said_to_come_back_only_if_its_delete_had_an_effect(cluster, has_come_back):
    headline = failure_of(cluster, "partition", stories=["delete"]).partition("\n")[0]
    assert "deleted value" in headline
    assert ("came back" in headline) is has_come_back


@pytest.mark.slow
@pytest.mark.parametrize("story", ["update", "delete"])
@on_store(quirks.RefusesWhatItAppliesDuringACut)
def test_a_refused_change_that_took_effect_is_shown_with_its_response(cluster, story):
    message = " ".join(failure_of(cluster, "partition", stories=[story]).split())
    assert re.search(r"404.*5xx.*Indeterminate", message)


@pytest.mark.slow
@on_store(quirks.DropsDeletesWhenAlone)
def test_a_failure_prints_the_call_that_plays_only_its_story(cluster):
    with pytest.raises(AssertionError) as failure:
        cluster.check_replication("partition", KEYS, for_s=1, within_s=2)
    call = str(failure.value).splitlines()[-1].strip().replace("...", "KEYS")
    with pytest.raises(AssertionError, match="deleted value"):
        eval(call)
    (story,) = stories_played(cluster)
    assert f'"{story}-1-' in str(failure.value)


@pytest.mark.slow
@on_store(quirks.KeepsDeletesWithAColonToItself)
def test_a_predicate_leaves_a_known_bug_out(cluster):
    result = cluster.check_replication(
        "unusual_data", KEYS, stories=lambda name: "colon" not in name, for_s=0.3
    )
    assert result.verdict == "passed"
    assert "delete-key-with-space" in stories_played(cluster)


@on_store()
def test_a_scenario_without_any_selected_story_is_not_applicable(cluster):
    result = cluster.check_replication("partition", KEYS, stories=["both-update"], conflicts="avoid")
    assert (result.verdict, cluster.faults) == ("not applicable", [])


@on_store()
def test_a_failure_says_that_the_second_part_of_a_story_was_skipped(cluster):
    def write_unless_cut(api, key, value):
        if all(fault.ended for fault in cluster.faults):
            KEYS["eventual"]["write"](api, key, value)

    stories = ["update-then-update-there"]
    with pytest.raises(AssertionError, match=r"skipped.* s1 "):
        cluster.check_replication(
            "partition", KEYS, write=write_unless_cut, stories=stories, for_s=0.3, within_s=2
        )


@pytest.mark.slow
@pytest.mark.parametrize(
    "is_advised",
    [
        pytest.param(True, marks=on_store(quirks.FirstNodeNeverRefills)),
        pytest.param(False, marks=on_store(quirks.FirstNodeDropsDeletesAfterAWipe)),
    ],
)
def test_a_fixed_primary_is_advised_only_if_the_node_has_not_refilled_itself(cluster, is_advised):
    with pytest.raises(AssertionError, match="s1 had returned empty") as failure:
        cluster.check_replication("empty_node", KEYS, stories=["delete", "untouched"], for_s=0.3, within_s=2)
    assert ("nodes=['s1']" in str(failure.value)) is is_advised
    assert not is_advised or str(failure.value).startswith("s1 has shown no change")
