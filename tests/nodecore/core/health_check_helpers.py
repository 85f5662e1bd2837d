"""Helpers for testing the health checks of a single node. The test decides the result of each check."""

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from cutheal.nodecore.core.model.check_results import CheckFinding, CheckResult
from cutheal.nodecore.core.model.commands import ChangedSwitches
from cutheal.nodecore.core.model.datum_keys import SWITCH_KEY, metadata_key, persistent_key
from cutheal.nodecore.core.model.events import CheckInstance, Probed, RecordsApplied, Tick
from cutheal.nodecore.core.model.messages import Report, ReportAnswer
from cutheal.nodecore.core.model.records import Checker, ClusterChecks, Instances, Service, SwitchDomain
from tests.nodecore.core.builders import A0, S2, S3, make_instance
from tests.nodecore.core.driver import Driver, list_instances, steady_node

OPEN, REFUSED = CheckFinding(result=CheckResult.OPEN), CheckFinding(result=CheckResult.REFUSED)
SILENT, UNABLE = (
    CheckFinding(result=CheckResult.SILENT),
    CheckFinding(result=CheckResult.UNABLE, why="no PyMySQL"),
)


def answered_with(status: int) -> CheckFinding:
    return CheckFinding(result=CheckResult.ANSWERED, status=status)


def node_with_checks(service: str = A0, ips: Iterable[str] = ("10.0.0.7",), **options: object) -> Driver:
    """Return a steady node with CP and persistent instances of one service, with no recorded effects."""
    driver = steady_node(cp=True, **options)
    instances = tuple(replace(make_instance(service, ip), ephemeral=False) for ip in ips)
    driver.feed(RecordsApplied(((persistent_key("public", service), Instances(instances)),)))
    for member in (S2, S3):
        driver.receive(member, Report(driver.member(member)))
    driver.effects.clear()
    return driver


def answer_as_nodecore_peers(driver: Driver, *members: str) -> None:
    """Answer the next reports to these members as nodecore peers do."""
    driver.run(5.0)
    for member in members:
        for call, _ in driver.take_calls(Report, member):
            driver.respond(call, ReportAnswer(supports_versions=True))


def set_checker(driver: Driver, checker: Checker, service: str = A0, **fields: object) -> None:
    """Configure the health check of a service's default cluster."""
    checks = (ClusterChecks(checker=checker, **fields),)  # type: ignore[arg-type]
    record = Service(namespace="public", name=service, checks=checks)
    driver.feed(RecordsApplied(((metadata_key("public", service), record),)))


def apply_switches(driver: Driver, **switches: Any) -> None:
    """Apply a cluster-wide change of switches."""
    changed = ChangedSwitches(switches=SwitchDomain(**switches), names=tuple(switches))
    driver.feed(RecordsApplied(((SWITCH_KEY, changed),)))


def take_probes(driver: Driver) -> list[CheckInstance]:
    """Remove and return the checks that the node has started."""
    started = [effect for effect in driver.effects if isinstance(effect, CheckInstance)]
    driver.effects = [effect for effect in driver.effects if not isinstance(effect, CheckInstance)]
    return started


def next_probe(driver: Driver, within_s: float = 10.0) -> CheckInstance:
    """Advance the time until the node starts a check, and return it."""
    until = driver.now + within_s
    while not (started := take_probes(driver)):
        due = driver.node.next_deadline()
        assert due is not None
        assert due <= until, "the node started no check"
        driver.run_to(due)
        driver.feed(Tick())
    assert len(started) == 1
    return started[0]


def finish_checks(driver: Driver, *findings: CheckFinding, took_s: float = 0.001) -> None:
    """Finish the next checks with these findings, one after another."""
    for finding in findings:
        finish_check(driver, next_probe(driver), finding, took_s)


def finish_check(driver: Driver, probe: CheckInstance, finding: CheckFinding, took_s: float = 0.001) -> None:
    event = Probed(probe_id=probe.probe_id, checker=probe.checker, finding=finding, took_s=took_s)
    driver.feed(event)


def healthy(driver: Driver, service: str = A0) -> list[bool]:
    return [instance.healthy for instance in list_instances(driver, service).instances]
