"""The model "deletes" on replicas that lag, and on replicas that miss or undo a delete."""

import pytest

from cutheal import check_deletes
from tests.checkers.scripts import history_of

CORRECT = {
    "a replica replays the log": "s1 write a; s1 delete; s2 read -; s2 read a; s2 read -",
    "a replica has forwarded both": "s2 write a; s2 delete; s2 read -; s2 read a; end -",
    "a replica still lags": "s1 write a; all a; s1 delete; s1 read -; s2 read a",
    "a replica catches up": "s1 write a; all a; s1 delete; end - a a; end -",
    "the delete had not seen the write": "s1 write a; all a; s1 write b; s2 delete; s2 read -; end b",
    "a delete exposes a sibling": "s1 write c; all c; s1 delete; all -; s1 write a; s1 read a; s2 write b; "
    "s1 read b; s1 delete; end a",
}
BROKEN = {
    "the value returns": "s1 write a; all a; s1 delete; s2 read -; s2 read a; end -",
    "it returns after an early null": "all -; s1 write a; all a; s1 delete; s2 read -; s2 read a",
    "a replica never gets the delete": "s1 write a; s1 delete; end - a -",
    "the only node that had it is gone": "s3 write a; s3 read a; s3 delete; s3 read -; s1 write b; end b a",
}


@pytest.mark.parametrize("script", CORRECT.values(), ids=CORRECT)
def test_a_correct_history_passes(script):
    assert check_deletes(history_of(script).operations).verdict == "yes"


@pytest.mark.parametrize("script", BROKEN.values(), ids=BROKEN)
def test_a_finding_ends_with_the_read_of_the_deleted_value(script):
    (finding,) = check_deletes(history_of(script).operations).findings
    read = finding.operations[-1]
    assert (finding.kind, read.node, read.result) == ("resurrected", "s2", "a")


def test_a_null_from_before_the_first_write_shows_no_delete():
    assert check_deletes(history_of("all -; s1 write a; s1 delete; all a").operations).verdict == "unknown"


def test_ignoring_the_delete_of_a_settled_value_is_a_violation():
    assert check_deletes(history_of("s1 write a; end a; s1 delete; end a").operations).verdict == "no"
