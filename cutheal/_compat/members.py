"""The released names of attributes and methods that have been renamed.

The aliases exist only at run time, so that neither the API reference nor our own code picks them up.
"""

from operator import attrgetter
from typing import TypeVar

T = TypeVar("T")

RENAMED_MEMBERS = {
    "ActiveFault": {
        "asked": "requested_at",
        "in_force_since": "active_since",
        "is_in_vain": "had_no_effect",
        "met": "impact",
        "note_end": "record_end",
        "told": "full_description",
    },
    "ClockFault": {"wrong": "skew"},
    "Cluster": {"doubt": "stall_warning"},
    "ClusterReport": {"parties": "endpoints"},
    "Host": {"take": "_move_socket"},
    "LinkNetwork": {
        "forward_pushes": "forward_datagrams",
        "link_agent": "link_client",
        "open_pushes": "open_datagram_links",
    },
    "Reading": {"judge": "evidence"},
    "Schedule": {"drawn": "generate"},
    "SchedulePlan": {"drawn": "generate"},
}
"""For each class, the old names of its members and their names today."""


def with_released_members(cls: type[T]) -> type[T]:
    """Add the old names of a class's members to it."""
    members = {name: value for base in reversed(cls.__mro__) for name, value in vars(base).items()}
    for old, new in RENAMED_MEMBERS[cls.__name__].items():
        is_method = callable(members.get(new)) or isinstance(members.get(new), classmethod)
        setattr(cls, old, members[new] if is_method else _forwarding_property(new))
    return cls


def _forwarding_property(name: str) -> property:
    return property(attrgetter(name), lambda instance, value: setattr(instance, name, value))
