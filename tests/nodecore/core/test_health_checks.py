"""The scheduling and evaluation of the health checks of persistent instances (R19)."""

import pytest
from msgspec.structs import replace

from cutheal.nodecore.core.model.check_results import CheckFinding, CheckResult, HealthVerdict, verdict_for
from cutheal.nodecore.core.model.datum_keys import SWITCH_KEY, persistent_key
from cutheal.nodecore.core.model.events import RecordsApplied, Tick
from cutheal.nodecore.core.model.records import Checker, CheckerKind, Instances
from tests.nodecore.core.builders import A0, B1, S1, S2, make_instance
from tests.nodecore.core.driver import list_instances
from tests.nodecore.core.health_check_helpers import (
    OPEN,
    REFUSED,
    SILENT,
    UNABLE,
    answered_with,
    apply_switches,
    finish_check,
    finish_checks,
    healthy,
    next_probe,
    node_with_checks,
    set_checker,
    take_probes,
)

pytestmark = pytest.mark.requirement("R19")


@pytest.mark.parametrize(
    ("kind", "finding", "verdict"),
    [
        (CheckerKind.TCP, OPEN, HealthVerdict.PASSED),
        (CheckerKind.TCP, REFUSED, HealthVerdict.DOWN),
        (CheckerKind.TCP, SILENT, HealthVerdict.FAILED),
        (CheckerKind.HTTP, answered_with(200), HealthVerdict.PASSED),
        (CheckerKind.HTTP, answered_with(404), HealthVerdict.DOWN),
        (CheckerKind.HTTP, answered_with(503), HealthVerdict.FAILED),
        (CheckerKind.HTTP, answered_with(302), HealthVerdict.FAILED),
        (CheckerKind.HTTP, REFUSED, HealthVerdict.DOWN),
        (CheckerKind.HTTP, SILENT, HealthVerdict.FAILED),
        (CheckerKind.HTTP, CheckFinding(result=CheckResult.BROKEN), HealthVerdict.FAILED),
        (CheckerKind.MYSQL, answered_with(0), HealthVerdict.PASSED),
        (CheckerKind.MYSQL, CheckFinding(result=CheckResult.FAILED), HealthVerdict.DOWN),
        (CheckerKind.MYSQL, SILENT, HealthVerdict.FAILED),
        (CheckerKind.MYSQL, UNABLE, HealthVerdict.NONE),
    ],
)
def test_verdicts_match_nacos(kind: CheckerKind, finding: CheckFinding, verdict: HealthVerdict) -> None:
    assert verdict_for(Checker(kind=kind), finding) is verdict
    expected = Checker(kind=kind, expected_code=finding.status or 200)
    assert verdict_for(expected, finding) is (HealthVerdict.PASSED if finding.status else verdict)


def test_refused_connection_fails_at_once_and_recovery_needs_three_passes() -> None:
    driver = node_with_checks()
    finish_checks(driver, REFUSED)
    assert healthy(driver) == [False]
    finish_checks(driver, OPEN, OPEN)
    assert healthy(driver) == [False]
    finish_checks(driver, OPEN)
    assert healthy(driver) == [True]


def test_three_consecutive_timeouts_make_an_instance_unhealthy() -> None:
    driver = node_with_checks()
    finish_checks(driver, SILENT, SILENT, OPEN, SILENT, SILENT)
    assert healthy(driver) == [True]
    finish_checks(driver, SILENT)
    assert healthy(driver) == [False]


def test_check_times_switch_sets_the_threshold() -> None:
    driver = node_with_checks()
    apply_switches(driver, check_times=1)
    finish_checks(driver, SILENT)
    assert healthy(driver) == [False]


def test_node_that_cannot_run_a_check_logs_why_and_keeps_the_health() -> None:
    driver = node_with_checks()
    set_checker(driver, Checker(kind=CheckerKind.MYSQL))
    finish_checks(driver, UNABLE, UNABLE, UNABLE, UNABLE)
    assert healthy(driver) == [True]
    assert {line["why"] for line in driver.logged("probe")} == {"no PyMySQL"}


def test_first_checks_are_spread_between_2_and_7_s() -> None:
    """The jitter avoids a burst of checks, and is the same in every run."""
    ips = [f"10.0.{part}.{number}" for part in range(4) for number in range(50)]
    driver = node_with_checks(ips=ips)
    started_at, start_times = driver.now, []
    while len(start_times) < len(ips):
        due = driver.node.next_deadline()
        assert due is not None
        driver.run_to(due)
        driver.feed(Tick())
        start_times += [driver.now - started_at for _ in take_probes(driver)]
    assert min(start_times) >= 2.0
    assert max(start_times) <= 7.0
    assert len(set(start_times)) > 150


@pytest.mark.parametrize(
    ("checker", "took_s", "min_s", "max_s"),
    [
        (Checker(), 0.001, 1.0, 5.0),
        (Checker(kind=CheckerKind.HTTP), 0.001, 0.5, 5.0),
        (Checker(kind=CheckerKind.MYSQL), 0.001, 2.0, 3.0),
        (Checker(kind=CheckerKind.MYSQL), 60.0, 2.0, 3.0),
    ],
)
def test_interval_follows_the_check_duration_within_its_bounds(
    checker: Checker, took_s: float, min_s: float, max_s: float
) -> None:
    driver = node_with_checks()
    set_checker(driver, checker)
    intervals = []
    for _ in range(30):
        finish_check(driver, next_probe(driver), OPEN, took_s)
        before_s = driver.now
        probe = next_probe(driver)
        intervals.append(driver.now - before_s)
        finish_check(driver, probe, OPEN, took_s)
    assert all(min_s - 1e-6 <= interval <= max_s + 1e-6 for interval in intervals)
    assert intervals[-1] == pytest.approx(max_s if took_s > max_s else min_s)


def test_running_check_is_not_restarted_and_is_ignored_once_its_instance_is_gone() -> None:
    driver = node_with_checks()
    probe = next_probe(driver)
    driver.run(60.0)
    assert take_probes(driver) == []
    driver.feed(RecordsApplied(((persistent_key("public", A0), None),)))
    finish_check(driver, probe, REFUSED)
    assert list_instances(driver).instances == ()
    driver.run(60.0)
    assert take_probes(driver) == []


def test_changing_the_checker_discards_earlier_results() -> None:
    """Neither the two soft failures nor the check that is still running count for the new checker."""
    driver = node_with_checks()
    finish_checks(driver, SILENT, SILENT)
    old = next_probe(driver)
    set_checker(
        driver, Checker(kind=CheckerKind.HTTP, path="/health"), use_instance_port=False, check_port=81
    )
    finish_check(driver, old, SILENT)
    assert healthy(driver) == [True]
    new = next_probe(driver)
    assert (new.target, new.checker.kind, new.checker.path) == ("10.0.0.7:81", CheckerKind.HTTP, "/health")
    finish_check(driver, new, answered_with(404))
    assert healthy(driver) == [False]


def test_only_the_owner_runs_checks() -> None:
    """S2 owns B1, so this node checks it only while S2 is not a member."""
    driver = node_with_checks(B1)
    driver.run(4.0)
    assert take_probes(driver) == []
    driver.set_members(S1)
    finish_checks(driver, REFUSED)
    assert healthy(driver, B1) == [False]
    driver.set_members(S1, S2)
    driver.become_up(S2)
    assert driver.owner(B1) == S2
    driver.run(20.0)
    assert take_probes(driver) == []


def test_result_is_ignored_after_the_node_has_stalled() -> None:
    """The stall itself may have caused the failure."""
    driver = node_with_checks()
    probe = next_probe(driver)
    driver.now += 60.0
    finish_check(driver, probe, REFUSED)
    assert driver.logged("stall") != []
    assert healthy(driver) == [True]


def test_no_checks_run_while_the_check_switch_is_off() -> None:
    driver = node_with_checks()
    apply_switches(driver, health_check_enabled=False)
    driver.run(30.0)
    assert take_probes(driver) == []
    driver.feed(RecordsApplied(((SWITCH_KEY, None),)))
    assert next_probe(driver).target == "10.0.0.7:80"


def test_health_survives_a_new_registration() -> None:
    driver = node_with_checks()
    finish_checks(driver, REFUSED)
    again = Instances((replace(make_instance(A0, "10.0.0.7", weight=3.0), ephemeral=False),))
    driver.feed(RecordsApplied(((persistent_key("public", A0), again),)))
    (instance,) = list_instances(driver).instances
    assert (instance.healthy, instance.weight) == (False, 3.0)
