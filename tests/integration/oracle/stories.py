"""The sequences of operations that the oracle plays in every situation."""

from dataclasses import dataclass, replace

from tests.integration.oracle.contents import Entry
from tests.integration.oracle.operations import (
    Beat,
    DeleteService,
    Deregister,
    Label,
    Operation,
    Read,
    Register,
    Update,
)

A = Entry("a", weight=2.5, metadata=(("v", "1"),))
B = Entry("b")
C = Entry("c", weight=3.0, metadata=(("v", "é &=,"),))
D = Entry("d", enabled=False, healthy=False)
SECOND_A = Entry("a", weight=4.0)
THIRD_A = Entry("a", weight=5.0)


@dataclass(frozen=True)
class Story:
    first: list[Operation]
    """These operations go to one node."""
    elsewhere: Operation | None = None
    """This operation then goes to another node, which may not have heard of the first ones."""
    initial: tuple[Entry, ...] = (A, B)
    """The instances that all nodes hold before the story begins."""


BLIND_STORIES = [
    Story([]),  # the control, which must stay as it is
    Story([Register(C)], initial=()),
    Story([Register(C), Register(D)]),
    Story([Register(SECOND_A)]),
    Story([Register(Entry("a", weight=-1.0))]),
    Story([Deregister("a")]),
    Story([Deregister("a"), Deregister("b")]),
    Story([Deregister("a"), Register(SECOND_A)]),
    Story([Register(C), Deregister("c")]),
    Story([Register(SECOND_A)], elsewhere=Register(THIRD_A)),
    Story([Register(SECOND_A)], elsewhere=Deregister("a")),
    Story([Register(C)], elsewhere=Register(D)),
    Story([Register(C)], elsewhere=Deregister("c")),
    Story([Deregister("a")], elsewhere=Register(A)),
    Story([Deregister("a")], elsewhere=Register(C)),
]
"""These stories do not depend on what a node holds, so even an empty node can take them."""

COMMON_STORIES = [
    *BLIND_STORIES,
    Story([Update("a", "weight", 0.0)]),
    Story([Update("a", "enabled", False)]),
    Story([Update("a", "metadata", (("zone", "west"),))]),
    Story([Update("c", "weight", 2.0)]),
    Story([Label("zone", "west", only="a")]),
    Story([Label("v", None)]),
    Story([DeleteService()]),
    Story([DeleteService(), Register(SECOND_A)]),
    Story([DeleteService()], elsewhere=Register(C)),
    Story([Register(C)], elsewhere=DeleteService()),
]

EPHEMERAL_STORIES = [
    *COMMON_STORIES,
    Story([Beat(C, full=False), Beat(SECOND_A, full=True)]),
    Story([Beat(C, full=True)]),
]

PERSISTENT_STORIES = [replace(story, elsewhere=story.elsewhere or Read("a")) for story in COMMON_STORIES]
"""A read through another node must see the write that was just acknowledged."""

SINGLE_WRITES = [
    Story([Deregister("a")]),
    Story([Register(SECOND_A)]),
    Story([Update("a", "weight", 0.0)]),
    Story([DeleteService()]),
]
"""Each changes what a read of `a` returns. They are so few that all of them can be in flight at once."""
