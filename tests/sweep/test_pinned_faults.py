"""`--cutheal-fault` and the `sweep_fault` mark, which run a test with one fault."""

import re
from pathlib import Path

import pytest

from cutheal.fixtures.sweep.pinned_faults import EXPECT_THE_ERROR
from cutheal.harness.sweep.results import FindingKind
from tests.sweep.sample_project import PytestRun, SampleProject

pytestmark = pytest.mark.takes_long

PINNED = "checks/pinned_checks.py"

MARKED_TESTS = """
import os, pathlib, pytest, redis
from shop import stock

def filters():
    status = pathlib.Path("/proc/self/status").read_text()
    return status.partition("Seccomp_filters:")[2].split()[0]

@pytest.fixture(scope="session")
def exclusive():
    pathlib.Path("in use").touch(exist_ok=False)
    yield
    pathlib.Path("in use").unlink()

def test_unmarked(exclusive):
    assert filters() == os.environ["FILTERS_OF_PARENT"]

@pytest.mark.sweep_fault("lose_replies", reset=True, at="shop/stock.py", request="SET")
def test_survives(exclusive):
    assert filters() != os.environ["FILTERS_OF_PARENT"]
    assert stock.correct_lock("a")

@pytest.mark.sweep_fault("lose_replies", reset=True, at="shop/stock.py::buggy_lock")
def test_fails_its_assertion():
    assert stock.buggy_lock("a")

@pytest.mark.sweep_fault("lose_replies", reset=True, request="INCRBY")
def test_writes_twice():
    stock.buggy_count_view("a")

@pytest.mark.xfail(strict=True)
@pytest.mark.sweep_fault("lose_replies", reset=True, request="INCRBY")
def test_known_bug():
    stock.buggy_count_view("a")

@pytest.mark.sweep_fault("reset", occurrence=3)
def test_expects_the_error():
    with pytest.raises(redis.ConnectionError):
        stock.correct_count_without_retry("a")
    assert stock.store.get("views:a") == b"2"

@pytest.mark.sweep_fault("lose_replies", reset=True, request="LPUSH")
def test_never_fires():
    assert stock.correct_lock("a")

@pytest.mark.xfail
@pytest.mark.sweep_fault("lose_replies", reset=True, request="LPUSH")
def test_never_fires_despite_xfail():
    assert False

@pytest.mark.sweep_fault("lose_everything")
def test_unknown_fault(): pass

@pytest.mark.sweep_fault("lose_replies", reset=True, where="shop/stock.py")
def test_unknown_argument(): pass

@pytest.mark.skip
@pytest.mark.sweep_fault("lose_replies", reset=True)
def test_skipped(): pass

@pytest.mark.sweep_fault("lose_replies", reset=True)
def test_skips_itself(): pytest.skip()
"""

EXPECTED_OUTCOMES = {
    "test_unmarked": "PASSED",
    "test_survives": "PASSED",
    "test_fails_its_assertion": "FAILED",
    "test_writes_twice": "FAILED",
    "test_known_bug": "XFAIL",
    "test_expects_the_error": "PASSED",
    "test_never_fires": "FAILED",
    "test_never_fires_despite_xfail": "FAILED",
    "test_unknown_fault": "ERROR",
    "test_unknown_argument": "ERROR",
    "test_skipped": "SKIPPED",
    "test_skips_itself": "SKIPPED",
}


def outcomes(run: PytestRun) -> dict[str, str]:
    """Parse the lines of `-v`, with or without xdist."""
    found = {}
    for words in (line.split() for line in re.split("= (?:ERRORS|FAILURES) =", run.output)[0].splitlines()):
        tests = [word.partition("::")[2] for word in words if word.startswith(f"{PINNED}::")]
        found |= {test: word for test in tests for word in words if word in EXPECTED_OUTCOMES.values()}
    return found


@pytest.mark.parametrize("arguments", [[], pytest.param(["-n1"], marks=pytest.mark.slow)])
def test_a_marked_test_passes_only_if_its_fault_fires_and_does_no_harm(
    shop: SampleProject, arguments: list[str]
) -> None:
    status = Path("/proc/self/status").read_text()
    shop.environment["FILTERS_OF_PARENT"] = status.partition("Seccomp_filters:")[2].split()[0]
    shop.write(PINNED, MARKED_TESTS)
    assert outcomes(shop.pytest(PINNED, "-v", *arguments)) == EXPECTED_OUTCOMES


@pytest.mark.slow
def test_a_finding_can_be_repeated_debugged_and_pinned_until_it_is_fixed(shop: SampleProject) -> None:
    test = "checks/stock_checks.py::test_buggy_lock"
    finding = shop.sweep(test, "-o", "xfail_strict=true").finding_in("test_buggy_lock")
    assert "xfail_strict=true" in finding["reproduce"]
    assert shop.reproduce(finding).exit_code == 1
    debugged = shop.reproduce(finding, "--pdb", typed="p 'lock is ' + stock.store.get('sku').decode()\nc\n")
    assert "lock is locked" in debugged.output
    assert debugged.exit_code == 1

    shop.edit("checks/stock_checks.py", "def test_buggy_lock", f"{finding['mark']}\ndef test_buggy_lock")
    shop.edit("checks/stock_checks.py", "from shop", "import pytest\nfrom shop")
    assert shop.pytest(test).exit_code == 1
    retry = 'ConnectionError:\n        return bool(store.set(name, "locked", nx=True))'
    shop.edit("shop/stock.py", retry, "ConnectionError:\n        return store.get(name) == b'locked'")
    assert shop.pytest(test).exit_code == 0


UNPREPARED_TESTS = """
import pytest
from shop import stock

@pytest.mark.sweep_fault("reset")
def test_correct_code():
    stock.correct_count_without_retry("a")

@pytest.mark.sweep_fault("lose_replies", reset=True)
def test_unsafe_retry():
    assert stock.buggy_lock("a")
"""


def test_only_a_test_that_fails_over_a_lost_request_is_told_to_expect_the_error(shop: SampleProject) -> None:
    shop.write(PINNED, UNPREPARED_TESTS)
    correct_code, unsafe_retry = shop.pytest(PINNED).output.split("_ test_unsafe_retry _")
    assert EXPECT_THE_ERROR in correct_code
    assert EXPECT_THE_ERROR not in unsafe_retry


def test_the_short_summary_names_the_finding_behind_a_failed_assertion(shop: SampleProject) -> None:
    shop.write(PINNED, UNPREPARED_TESTS.replace('buggy_lock("a")', 'buggy_count_view("a") == "never"'))
    summary = shop.pytest(PINNED, "-rf", "-vv").output.partition("short test summary")[2]
    assert re.findall(rf"::(\w+) - {FindingKind.DUPLICATE_WRITE.heading}", summary) == ["test_unsafe_retry"]


def test_a_fault_id_that_the_test_does_not_reach_fails_it(shop: SampleProject) -> None:
    run = shop.pytest("checks/stock_checks.py::test_correct_lock", "--cutheal-fault=0123456782")
    assert run.exit_code == 1
    assert "never fired" in run.output


WEB_TESTS = """
import pytest
import shop.django_app
from django.db import connection
from django.test import Client
from shop import flask_app, starlette_app
from starlette.testclient import TestClient

@pytest.fixture(params=["django", "flask", "starlette"])
def client(request):
    yield {
        "django": Client(raise_request_exception=False),
        "flask": flask_app.app.test_client(),
        "starlette": TestClient(starlette_app.app, raise_server_exceptions=False),
    }[request.param]
    connection.close()

@pytest.mark.parametrize("twin", ["buggy", "correct"])
@pytest.mark.sweep_fault("reset", request="INSERT order_lines", ignore_writes=["INSERT visits"])
def test_order(client, twin):
    client.post(f"/{twin}/orders/ann")

@pytest.mark.parametrize("twin", ["buggy", "correct"])
@pytest.mark.sweep_fault("reset")
def test_login(client, twin):
    client.post(f"/{twin}/login/ann")
"""


@pytest.mark.slow
def test_a_marked_test_without_assertions_fails_on_a_partial_write_or_a_4xx_status(
    sql_shop: SampleProject,
) -> None:
    for framework in ("django", "flask", "starlette"):
        pytest.importorskip(framework)
    sql_shop.write(PINNED, WEB_TESTS)
    run = sql_shop.pytest(PINNED, "-v")
    found = outcomes(run)
    assert len(found) == 12
    assert found == {test: "FAILED" if "buggy" in test else "PASSED" for test in found}
    assert "never fired" not in run.output
