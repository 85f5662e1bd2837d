"""The fields that `NodePlan` had for nodecore in releases up to 0.9, as attributes and as arguments."""

from functools import wraps
from typing import TYPE_CHECKING, Any, TypeVar, cast

if TYPE_CHECKING:
    from cutheal.harness.programs.plan import NodePlan

T = TypeVar("T")

_ENTRIES = {
    "profile": ("options", "profile"),
    "raft_address": ("ports", "raft"),
    "raft_dial": ("port_dial", "raft"),
}
"""The old fields that are now an entry of a mapping."""

_RENAMED = {"raft_join": "is_added", "probe_dial": "server_dial"}


class PlanAliases:
    """A base class of `NodePlan`."""

    __slots__ = ()

    @property
    def profile(self) -> str:
        return str(cast("NodePlan", self).options.get("profile", "documented"))

    @property
    def raft_address(self) -> str:
        plan = cast("NodePlan", self)
        return plan.ports.get("raft", "") if plan.options.get("cp") else ""

    @property
    def raft_dial(self) -> tuple[tuple[str, str], ...]:
        return cast("NodePlan", self).port_dial.get("raft", ())

    @property
    def raft_join(self) -> bool:
        return cast("NodePlan", self).is_added and bool(self.raft_address)

    @property
    def probe_dial(self) -> tuple[tuple[str, str], ...]:
        return cast("NodePlan", self).server_dial


def accepts_released_fields(cls: type[T]) -> type[T]:
    """Make the constructor, and with it `dataclasses.replace`, translate the old fields."""
    init = cls.__init__

    @wraps(init)
    def translating_init(self: T, **fields: Any) -> None:
        if "raft_address" in fields:
            fields["options"] = {**fields.get("options", {}), "cp": bool(fields["raft_address"])}
        for old, (mapping, key) in _ENTRIES.items():
            if old in fields:
                fields[mapping] = {**fields.get(mapping, {}), key: fields.pop(old)}
        for old, new in _RENAMED.items():
            if old in fields:
                fields[new] = fields.pop(old)
        init(self, **fields)

    cls.__init__ = translating_init  # type: ignore[assignment, method-assign]
    return cls
