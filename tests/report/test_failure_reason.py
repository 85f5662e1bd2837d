"""The one-line reason of a failure is built from pytest's report and the test's own statement."""

import pytest

from cutheal.harness.report.early_failures import parse_failure
from cutheal.harness.report.failure_reason import exception_message, failure_reason

WAITED = "E   cutheal.harness.cluster.waiting.waits.ConditionNotMet: waited 2.016 s for"
CHAINED = (
    "E   ConnectionRefusedError: 111\n\n"
    "During handling of the above exception, another exception occurred:\n\n"
)


@pytest.mark.parametrize(
    ("error", "statement", "expected"),
    [
        ("E   AssertionError: assert 3 == 5", "assert len(a) == 5", "len(a) was 3, expected 5"),
        ("E   AssertionError: assert 9 < 5", "assert took(a) < 5", "took(a) was 9, expected < 5"),
        ("E   AssertionError: no tea", "assert tea, 'no tea'", "no tea"),
        ("E   assert 'a == b' == 'c'", "assert a == 'c'", "assert 'a == b' == 'c'"),
        (
            f"{WAITED} wait_until 5; last seen: 1\nE   s1 running",
            "cluster.wait_until(lambda: len(s3.tea()), 5, within_s=20)",
            "len(s3.tea()) was 1 after 2.0 s, expected 5",
        ),
        (
            f"{WAITED} wait_converged; last seen:\nE     s1 is alone\nE     tea: s1 has 7 (for 3 s)",
            "cluster.wait_converged(within_s=20)",
            "tea: s1 has 7 (waited 2.0 s)",
        ),
        (
            "E   cutheal.NodeDied: a node ended by itself: s1 (pid 7) exited with status 1: no tea",
            "",
            "s1 exited with status 1: no tea",
        ),
        (
            "E   no tea\nE   2 operations ended with: s1: sold out",
            "",
            "no tea; 2 operations ended with: s1: sold out",
        ),
        ("E   ValueError: no tea", "", "ValueError: no tea"),
        ("Traceback:\n  File\nValueError: no tea", "", "ValueError: no tea"),
        ("", "", ""),
        (f"{CHAINED}E   AssertionError: no tea\n", "", "no tea"),
        (f"{CHAINED}E   ConnectionError: {'pool ' * 99}\n", "", "ConnectionRefusedError: 111"),
    ],
)
def test_the_reason_is_condensed_from_the_error_and_the_statement(
    error: str, statement: str, expected: str
) -> None:
    """The last exception of a chain counts, unless it is a long wrapper around the first."""
    facts = parse_failure(exception_message(error))  # These errors are worded as in release 0.8.
    assert failure_reason(error, facts, statement) == expected
