"""Messages from a node that is not on the member list, because it was removed or is just joining (R16)."""

from dataclasses import replace

import pytest

from cutheal.nodecore.core.model.answers import RefusedAnswer
from cutheal.nodecore.core.model.messages import (
    Accepted,
    FetchSnapshot,
    InstanceHealth,
    ListDigests,
    PeerMessage,
    Pull,
    PullLists,
    SyncData,
    SyncDelete,
    SyncLists,
    Verify,
    VerifyDigest,
)
from cutheal.nodecore.core.model.versioned_list import Entry, Version, VersionedList
from tests.nodecore.core import world_helpers
from tests.nodecore.core.builders import A0, S2, key, make_datum, make_instance
from tests.nodecore.core.driver import steady_node
from tests.nodecore.core.world import World

pytestmark = pytest.mark.requirement("R16")
NON_MEMBER = "127.0.0.1:1"
LATER = Version(10**17, NON_MEMBER)
REGISTERED = VersionedList(
    entries={make_instance(ip="10.0.0.9").identity: Entry(LATER, make_instance())}, filled=LATER
)


@pytest.mark.parametrize(
    "message",
    [
        SyncData((make_datum(A0, "10.0.0.9"),)),
        SyncDelete((key(A0),)),
        SyncLists(((key(A0), REGISTERED),)),
        Verify(checksums=((key(A0), "another"),), ring=(NON_MEMBER,)),
        VerifyDigest(),
        ListDigests(((key(A0), "another"),)),
        Pull((key(A0),)),
        PullLists((key(A0),)),
        FetchSnapshot(),
        InstanceHealth(()),
    ],
    ids=lambda message: type(message).__name__,
)
def test_non_member_can_neither_send_nor_fetch_data(message: PeerMessage) -> None:
    driver = steady_node(make_datum(A0, "10.0.0.1"))
    before = driver.state()
    refused = driver.receive(NON_MEMBER, message)
    assert isinstance(refused, RefusedAnswer)
    assert refused.status == 403
    assert driver.state() == before
    assert driver.take_calls(PullLists) + driver.take_calls(Pull) == []
    assert not isinstance(driver.receive(S2, message), RefusedAnswer)


@pytest.mark.requirement("R15")
def test_anonymous_sync_is_accepted() -> None:
    """Nacos servers send their changes without a source address."""
    driver = steady_node()
    assert driver.receive("", SyncData((make_datum(A0, "10.0.0.9"),))) == Accepted()
    assert driver.ips(A0) == ["10.0.0.9"]


@pytest.mark.requirement("R16", "R14")
def test_joining_node_loads_only_once_it_is_on_the_member_list() -> None:
    """It would otherwise miss the changes between its load and its admission. Its log gives the reason."""
    world = World(3, boot=False)
    first, second, _ = world.addresses
    world.start(first, replace(world.config(first), members=(first,)))
    world_helpers.register(world, first, A0)
    world.start(second, replace(world.config(second), members=(first, second)))
    world.run(10.0)
    assert not world.state(second).loaded
    log_lines = [
        dict(log.fields) for _, node, log in world.logs if (node, log.event) == (second, "load_refused")
    ]
    assert log_lines[0]["member"] == first
    assert f"{second} is not on the list of members" in log_lines[0]["why"]
    world.change_members(first, (first, second))
    world.run_until("it has loaded", lambda: world.state(second).loaded, 30.0)
    assert world_helpers.lists(world, second) == world_helpers.lists(world, first) != {}
