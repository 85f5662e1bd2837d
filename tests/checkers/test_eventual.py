"""The rules of the model "eventual", one history at a time."""

import re
from dataclasses import replace

import pytest

from cutheal import BadHistory, BadOperation
from cutheal.harness.checkers.eventual import legal_values
from cutheal.harness.checkers.eventual.checker import check_eventual, legal_values_by_key
from cutheal.harness.checkers.eventual.excuses import excuses_for
from cutheal.harness.checkers.eventual.key_timeline import narrate
from cutheal.harness.checkers.history import History
from cutheal.harness.checkers.promises import DataLoss, Promises
from cutheal.harness.faults.facts import process_facts
from tests.checkers.histories import parse_history
from tests.checkers.scripts import history_of

RULES = """
a write replaces the first absence    | a   | a  | s1 write a
one node orders its changes           | b   | b  | s1 write a; s1 delete; s1 write b
but not across a fault                | ab  | b  | s1 write a; cut; s1 write b
what a node has shown is replaced     | b   | b  | s1 write a; s2 read a; cut; s2 write b
what another has shown is not         | ab  | b  | s1 write a; s3 read a; s2 write b
replacing is transitive               | c   | c  | s1 delete; s1 write b; s2 read b; s2 write c
a delete of what was shown            | -   | -  | s1 write a; all a; s2 delete
a delete of what was not              | a-  | -  | s1 write a; s2 delete
a replaced delete may still win       | ab- | b  | s1 delete; s1 write a; s2 delete; s2 write b
unless one write has seen all deletes | ab  | b  | s1 delete; s1 write a; s2 write b
null after a value shows the delete   | b   | b  | s1 write a; all a; s1 delete; s2 read -; s2 write b
null alone does not                   | b-  | b  | s1 write a; s1 delete; s2 read -; s2 write b
nor which of two deletes              | b-  | b  | s1 write a; all a; s1 delete; s3 delete; all -; s2 write b
a repeated value may be the first     | ac  | c  | s1 write a; s1 write b; s1 write a; all a; s2 write c
an unknown write may come late        | ab  | ab | s1 write? a; s1 read a; s1 write b
an unknown delete replaces nothing    | a-  | a- | s1 write a; s1 delete?
a refused change never shows          | a   | a  | s1 write a; s1 write! b; s1 delete!
a kill excuses nothing                | b   | b  | s1 write a; s1 write b; kill s1
a wipe excuses what no other showed   | ab  | ab | s1 write a; all a; s1 write b; s1 read b; wipe s1
and nothing else                      | -   | -  | s1 write a; all a; s1 delete; s2 read -; wipe s1
an empty node has shown nothing       | ab  | b  | s1 write a; all a; wipe s1; s1 write b
all copies are lost in turn           | a-  | a- | s1 write a; all a; wipe s1; wipe s2; wipe s3
unless a node has refilled itself     | a   | a  | s1 write a; all a; wipe s1; all a; wipe s2; wipe s3
an agreed delete outlasts all wipes   | -   | -  | s1 write a; s1 delete; all -; wipe s1; wipe s2; wipe s3
also if no node has shown the value   | -   | -  | s1 write a; s1 delete; all -; wipe s3
an agreed write replaces for good     | b-  | b- | s1 write a; s1 write b; all b; wipe s1; wipe s2; wipe s3
and shows that it was not lost        | b   | b  | s1 write a; s1 write b; wipe s1; all b
two nodes are no agreement            | a-  | a- | s1 write a; s1 delete; all - -; wipe s1
nor are reads during a fault          | a-  | a- | s1 write a; s1 delete; begin cut; all -; heal; wipe s1
a change after the wipe counts        | -   | -  | s1 write a; wipe s3; s2 read a; s2 delete
"""
"""A name, the legal values with conflicts="any" and with "latest", and the script."""

ROWS = [[cell.strip() for cell in line.split("|")] for line in RULES.strip().splitlines()]


@pytest.mark.parametrize(
    ("if_any", "if_latest", "script"), [pytest.param(*cells, id=name) for name, *cells in ROWS]
)
def test_exactly_the_legal_values_pass(if_any, if_latest, script):
    for conflicts, legal in (("any", if_any), ("latest", if_latest)):
        histories = {value: history_of(f"{script}; end {value}", conflicts=conflicts) for value in "abc-"}
        verdicts = {value: check_eventual(history).verdict for value, history in histories.items()}
        assert verdicts == {value: "yes" if value in legal else "no" for value in "abc-"}, conflicts


def test_the_worked_example_of_the_module_has_the_legal_values_that_it_lists():
    steps = [
        ("s1 write a; s1 read a; s3 read a", {"a"}),
        ("begin cut; s1 write b", {"b"}),
        ("s3 delete", {"b", None}),
        ("s3 write? c", {"b", "c", None}),
        ("heal; s3 read b", {"b", "c", None}),
        ("s3 delete", {"c", None}),
    ]
    for count, (_, expected) in enumerate(steps, 1):
        (legal,) = legal_values_by_key(history_of("; ".join(step for step, _ in steps[:count]))).values()
        assert set(legal) == expected


@pytest.mark.parametrize("script", [pytest.param(script, id=name) for name, *_, script in ROWS])
def test_the_order_of_the_lines_stands_in_for_missing_times(script):
    for value in "abc-":
        timed, untimed = (history_of(f"{script}; end {value}", has_times=flag) for flag in (True, False))
        assert check_eventual(untimed).verdict == check_eventual(timed).verdict, value


@pytest.mark.parametrize("value", [1, 2])
def test_either_of_two_overlapping_writes_may_win(value):
    *writes, read = parse_history(f"A write 1 0-2; B write 2 1-3; C read -> {value} 4-5")
    history = History(
        operations=[*writes, replace(read, process="last-1")], promises=Promises(conflicts="latest")
    )
    assert check_eventual(history).verdict == "yes"


@pytest.mark.parametrize(
    ("kind", "script"),
    [
        ("diverged", "s1 write a; s2 write b; end a a b"),
        ("resurrected", "s1 write a; s1 delete; end a"),
        ("lost", "s1 write a; s1 write b; end a"),
        ("lost", "s1 write a; end -"),
        ("unexpected", "s1 write a; end a x a"),
        ("failed-write-visible", "s1 write a; s1 write! b; end b"),
    ],
)
def test_a_finding_says_what_is_wrong(kind, script):
    (finding,) = check_eventual(history_of(script)).findings
    assert (finding.kind, finding.operations[-1].f) == (kind, "read")


@pytest.mark.parametrize(
    "script",
    ["s1 write a; all a", "s1 write a; end a a", "s1 write a; end a; s1 write? b", "s1 write? a; end a"],
)
def test_no_verdict_without_an_acknowledged_change_and_a_final_read_of_every_node(script):
    assert check_eventual(history_of(script, replicas=["s1", "s2", "s3"])).verdict == "unknown"


@pytest.mark.parametrize(
    ("arguments", "conflicts", "script"),
    [
        (['conflicts="any"'], "latest", "s1 write a; s2 write b; end a"),
        (['conflicts="avoid"'], "any", "s1 write a; s2 write b; end a b b"),
        ([], "any", "s1 write a; s1 write b other; kill s1; end -; end b other"),
        ([], "any", "s1 write a; all a; s1 delete; kill s1; end a"),
        (["durable=False"], "any", "s1 write a; kill s1; end -"),
        ([], "latest", "s1 write a; all a; kill s3; s2 delete; end a"),
    ],
)
def test_only_a_promise_that_would_excuse_a_finding_is_named(arguments, conflicts, script):
    history = history_of(script, conflicts=conflicts)
    excuses = excuses_for(check_eventual(history).findings, history)
    assert re.findall(r'\w+=[\w"]+', " ".join(excuses)) == arguments
    assert excuses_for(check_eventual(history).findings, history, guaranteed=["conflicts", "durable"]) == []


@pytest.mark.parametrize(
    ("remedy", "conflicts", "script"),
    [
        ("Refused", "latest", "s1 write a; s2 delete; end a"),
        ("delete=", "any", "s1 write a; s2 delete!; end -"),
        (None, "latest", "s1 write a; s2 read a; s2 delete; end a"),
        (None, "latest", "s1 write a; s2 delete; end a; s1 write b other; s1 delete - other; end b other"),
        (None, "any", "s1 write a; s2 read a; s2 delete!; end -"),
        (None, "any", "s1 write a; s1 delete!; end -"),
    ],
)
def test_the_delete_of_a_missing_key_is_named_if_it_explains_a_finding(remedy, conflicts, script):
    history = history_of(script, conflicts=conflicts)
    findings = check_eventual(history).findings
    assert findings
    explanations = [excuse for excuse in excuses_for(findings, history) if "missing key" in excuse]
    assert [remedy in excuse and "s2" in excuse for excuse in explanations] == ([True] if remedy else [])


@pytest.mark.parametrize(
    ("is_blamed", "script"),
    [
        (True, "s1 write a; s1 write! b; end b"),
        (True, "s1 write a; s1 delete!; end -"),
        (True, "s1 write a; all a; s1 delete!; end a a -"),
        (False, "s1 write a; s2 read a; s2 delete!; end a a -"),
        (False, "s1 write a; s1 delete!; s1 write b; end -"),
        (False, "s1 write a; s1 write! b; end -"),
    ],
)
def test_a_refusal_is_blamed_only_if_the_nodes_show_its_effect(is_blamed, script):
    history = history_of(script)
    findings = check_eventual(history).findings
    assert findings
    assert any("5xx" in excuse for excuse in excuses_for(findings, history)) is is_blamed


def test_a_history_with_an_unknown_promise_is_refused():
    with pytest.raises(BadHistory, match=r"line 1: promises: .*'first'"):
        history_of("s1 write a", conflicts="first")


def test_a_key_with_too_many_changes_is_refused(monkeypatch):
    monkeypatch.setattr(legal_values, "MAX_CHANGES_PER_KEY", 2)
    with pytest.raises(BadOperation, match="limit of 2"):
        check_eventual(history_of("s1 write a; s1 write b; s1 write c; end c"))


def test_the_story_of_a_new_key_begins_with_the_last_time_that_its_node_was_emptied():
    history = history_of("kill s3; kill s3; kill s2; s3 write a; end - - a")
    (write,) = narrate(history, history.operations)
    losses = [DataLoss(fault.since_ns, *fault.facts.nodes) for fault in history.faults]
    phrases = narrate(replace(history, losses=losses, wipes=losses), history.operations)
    assert phrases == ["s3 is killed", "s3 restarts empty", write]
    assert "s3 restarts" in narrate(replace(history, losses=losses), history.operations)


def test_a_dead_node_that_is_removed_does_not_restart_in_a_story():
    history = history_of("s1 write a; kill s3; end a")
    (kill,) = history.faults
    removal = replace(kill, since_ns=kill.until_ns, facts=process_facts("s3", "removed"))
    phrases = narrate(replace(history, faults=[kill, removal]), history.operations)
    assert phrases[1:] == ["s3 is killed", "s3 is removed"]


def test_a_story_shows_that_a_change_was_pending_across_a_fault():
    history = history_of("s1 write a; cut; end -")
    write, *reads = history.operations
    write = replace(write, returned_ns=history.faults[0].until_ns + 1)
    assert narrate(history, [write, *reads])[:3] == ['s1 write "a" (sent)', "cut", "heal"]


def test_a_story_counts_the_retries_of_a_change():
    history = history_of("s1 write! a; s1 write! a; s1 write! a; s1 write a; end -")
    assert narrate(history, history.operations) == ['s1 write "a" (refused) 3 times', 's1 write "a"']


@pytest.mark.parametrize(("write", "is_demanded"), [("write?", True), ("write", False)])
def test_a_finding_demands_agreement_if_several_values_are_legal(write, is_demanded):
    (finding,) = check_eventual(history_of(f"s1 {write} a; end a - -")).findings
    assert ("the same" in finding.what) is is_demanded


def test_a_story_gives_the_time_between_two_changes_only_if_they_conflict():
    history = history_of("s1 write a; s2 write b; s3 read b; s3 delete; end a")
    assert ["ms later" in phrase for phrase in narrate(history, history.operations)] == [
        False,
        True,
        False,
        False,
    ]
