"""The report of the models that compare replicas."""

import re

import pytest

from cutheal.harness.report.findings import find_anomalies
from cutheal.harness.report.headline import headline
from cutheal.harness.report.run_record import RunRecord
from cutheal.outcomes.failure_facts import FailureFacts
from tests.checkers.scripts import history_of
from tests.fixtures.conftest import inner, link_server

__all__ = ["inner", "link_server"]

FAILING_TEST = """
from tests.replication.stores import quirks
from tests.replication.subjects import KEYS, on_store

@on_store(quirks.LogsAndKeepsDeletesToItself)
def test_store(cluster):
    cluster["s3"].restart(wipe=True)
    cluster.check_replication("partition", KEYS, within_s=3)
"""


@pytest.mark.parametrize("model", ["deletes", "eventual"])
def test_a_finding_is_dated_by_the_read_of_the_deleted_value(model):
    history = history_of("s1 write a; all a; s1 delete; all -; kill s1; end a")
    (finding,) = find_anomalies(history, model, budget_real_s=60).findings
    assert (finding.culprit.f, finding.culprit.result) == ("read", "a")
    assert finding.culprit.invoked_ns > history.faults[0].until_ns


def test_a_failed_replication_check_shows_its_key_on_each_node(inner, pytester, page):
    pytester.makepyfile(test_store=FAILING_TEST)
    result = inner("--cutheal-bundles=bundles")
    result.stdout.re_match_lines([r"test_store.py::test_store +partition +failed"])
    (report,) = pytester.path.glob("bundles/*/report.html")
    page.goto(report.as_uri())
    assert f"AssertionError: {page.inner_text('h1')}" in result.stdout.str()
    rows = [row.split("\t")[1:] for row in page.locator("table.key tr").all_inner_texts()]
    value = rows[-1][-1]
    assert rows[0] == ["s1", "s2", "s3"]
    assert rows[-3:] == [[value] * 3, ["s1 delete"], ["no value", value, value]]
    listed = page.locator("#lines .line").all_inner_texts()
    assert [line for line in listed if "first-delete-1-4" not in line] == []
    assert [line for line in listed if "applied first-delete-1-4" in line]
    result.stdout.re_match_lines([r".* s: s3 killed, and wiped", r"check the history: .*bundles"])


def test_a_history_that_is_not_kept_is_not_named(inner, pytester):
    pytester.makepyfile(test_store=FAILING_TEST.replace("within_s=3", "within_s=1"))
    result = inner("-p", "no:cacheprovider")
    result.assert_outcomes(failed=1)
    assert "history-eventual.jsonl" not in result.stdout.str()


def test_a_stall_does_not_displace_the_finding_of_a_replication_check():
    record = RunRecord(
        test="test_store",
        failed_ns=1,
        clock_ns=0,
        failure=FailureFacts(headline="The nodes differ"),
        doubt="the machine stalled",
    )
    assert re.match(r"The nodes differ.*stalled", headline(record))
