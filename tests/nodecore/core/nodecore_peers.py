"""Helpers for testing a node whose peers are nodecore nodes, which exchange versioned lists."""

from collections.abc import Iterable

from cutheal.nodecore.config import Profile
from cutheal.nodecore.core.model.messages import (
    Accepted,
    DigestAnswer,
    ListsAnswer,
    PullLists,
    Report,
    ReportAnswer,
    SyncLists,
    VerifyDigest,
)
from cutheal.nodecore.core.model.versioned_list import VersionedList
from tests.nodecore.core.builders import S2, S3, key
from tests.nodecore.core.driver import Driver


def node_with_nodecore_peers() -> Driver:
    """Return S1 with two nodecore peers, after the ring has been stable for a minute."""
    driver = Driver(profile=Profile.CORRECTED)
    driver.load_from(S2)
    for member in (S2, S3):
        for call, _ in driver.take_calls(Report, member):
            driver.respond(call, ReportAnswer(supports_versions=True))
        driver.receive(member, VerifyDigest())
    run_with_nodecore_peers(driver, 60.0)
    return driver


def run_with_nodecore_peers(driver: Driver, seconds: float, *, agrees: bool = True) -> None:
    """Advance the time while the peers accept everything, and answer digests with `agrees`."""
    end = driver.now + seconds
    while driver.now < end:
        driver.run(min(1.0, end - driver.now))
        for call, _ in driver.take_calls(Report):
            driver.respond(call, ReportAnswer(supports_versions=True))
        for call, _ in driver.take_calls(VerifyDigest):
            driver.respond(call, DigestAnswer(agrees=agrees))
        for call, _ in driver.take_calls(SyncLists):
            driver.respond(call, Accepted())


def versions_of(driver: Driver, service: str) -> VersionedList:
    """Return the node's versioned list of a service."""
    answer = driver.receive(S2, PullLists((key(service),)))
    assert isinstance(answer, ListsAnswer)
    return answer.lists[0][1]


def sync_from(driver: Driver, source: str, service: str, versions: VersionedList) -> None:
    assert driver.receive(source, SyncLists(((key(service), versions),))) == Accepted()


def confirm_digest(driver: Driver, members: Iterable[str]) -> None:
    """Run one verification period in which only these members confirm the digest."""
    driver.run(5.0)
    answer_digests(driver, members)


def answer_digests(driver: Driver, members: Iterable[str]) -> None:
    while calls := driver.take_calls(VerifyDigest):
        for call, _ in calls:
            driver.respond(call, DigestAnswer(agrees=call.target in members))
