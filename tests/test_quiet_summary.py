"""A green run of this suite ends quietly, but hides nothing that a developer needs."""

import pytest

from tests.fixtures.conftest import InnerRun, inner, link_server
from tests.pages import ROOT

__all__ = ["inner", "link_server"]

NOISY = """
from cutheal import Command, ExternalProgram, LogLine
IDLE = ExternalProgram(Command(["sh", "-c", "echo up; exec sleep 600"], netns=True), ready=LogLine("up"))
@pytest.mark.cluster(program=IDLE, nodes=2)
def test_noisy(cluster, load):
    with load.run(lambda _: None, against=cluster, clients=1) as running, cluster.isolate("s1"):
        running.go_on(lasting_s=0.1)
"""


@pytest.mark.parametrize(
    ("arguments", "more", "is_quiet"),
    [(["-n1"], "", True), (["-v"], "", False), ([], "def test_red(): assert False", False)],
    ids=["green", "verbose", "red"],
)
def test_only_a_green_run_is_quiet(inner: InnerRun, arguments: list[str], more: str, is_quiet: bool) -> None:
    inner.pytester.makeconftest((ROOT / "tests" / "quiet_summary.py").read_text())
    result = inner(*arguments, test=NOISY + more)
    result.assert_outcomes(passed=1, failed=int(bool(more)))
    output = result.stdout.str()
    assert ["= load =" not in output, "affected nothing" not in output] == [is_quiet] * 2


SKIPS = """
@pytest.fixture
def engine(): pytest.skip("no engine")
def test_one(engine): pass
def test_two(engine): pass
"""


def test_tests_that_a_fixture_skips_share_one_line(inner: InnerRun) -> None:
    inner.pytester.makeconftest((ROOT / "tests" / "quiet_summary.py").read_text())
    result = inner("-n1", "-rs", "--junit-xml=junit.xml", test=SKIPS)
    result.stdout.fnmatch_lines(["SKIPPED [[]2[]] *: no engine"])
