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
    "Node": {
        "begin_again": "_reset_for_reuse",
        "begin_to_lose_power": "_freeze",
        "check_cut": "_check_cut",
        "check_disk": "_check_disk",
        "check_power": "_check_power",
        "crashed": "_detect_crash",
        "dial_instances": "_dial_instances",
        "dump_stacks": "_dump_stacks",
        "forget": "_clear_history",
        "found_ready": "_adopt_container_port",
        "launch": "_launch",
        "misplaced": "_wrong_address_hint",
        "power_seeds": "_power_seeds",
        "removed": "_retire",
        "restore_data": "_restore_data",
        "started": "_adopt_process",
        "tell": "_on_progress",
        "with_disk": "_share_disk",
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
