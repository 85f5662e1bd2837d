"""An inconclusive integration test never counts as passed."""

import pytest

from tests import inconclusive

SOURCE = """
from cutheal import Inconclusive

errors = [{errors}]

def test_it():
    if errors:
        raise errors.pop(0)("too few writes")
"""


@pytest.mark.parametrize(
    ("errors", "outcome"),
    [
        (["Inconclusive"] * (inconclusive.ATTEMPTS - 1), "passed"),
        (["Inconclusive"] * inconclusive.ATTEMPTS, "failed"),
        (["Inconclusive", "AssertionError"], "failed"),
    ],
)
def test_the_first_conclusive_attempt_decides(pytester, monkeypatch, errors, outcome):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makepyfile(**{f"{inconclusive.DIRECTORY}test_it": SOURCE.format(errors=", ".join(errors))})
    result = pytester.runpytest_inprocess(plugins=[inconclusive])
    result.assert_outcomes(**{outcome: 1})
    result.stdout.fnmatch_lines(["*::test_it: too few writes"])
