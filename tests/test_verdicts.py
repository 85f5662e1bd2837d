"""A test that has returned has not passed yet: crashes, unstarted faults and leaks still fail it."""

from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from tests.fixtures.conftest import inner, link_server  # noqa: F401 - fixtures

pytestmark = pytest.mark.takes_long

CHECKS = Path(__file__).parent / "fixtures" / "verdict_checks.py"

ERRORS = {
    "test_crash": "s2 (pid",
    "test_unstarted_fault": "never logged",
    "test_leaked_thread": "thread cutheal-client-0",
    "test_leaked_process": "process C1",
    "test_leaked_port": "reserved port",
}
"""What the error of a test has to name, by the start of the test's name. Other tests get no error."""


def test_each_problem_is_an_error_of_exactly_the_test_that_caused_it(inner, pytester):  # noqa: F811
    result = inner("--junitxml=results.xml", test=CHECKS.read_text())
    expected, found = {}, {}
    for case in ET.parse(pytester.path / "results.xml").iter("testcase"):
        problems = (*case.iter("error"), *case.iter("failure"))
        name, errors = case.get("name"), "".join(problem.text for problem in problems)
        expected[name] = [part for start, part in ERRORS.items() if name.startswith(start)]
        found[name] = [part for part in ERRORS.values() if part in errors]
    assert found
    assert found == expected
    gaps = sum(name.startswith("test_unstarted_fault") for name in expected)
    errors = sum(map(bool, expected.values())) - gaps
    result.assert_outcomes(passed=len(expected) - gaps, failed=gaps, errors=errors)
