"""`ScheduledFault`, which gives a fault a start and a duration, and the codec for its stored form.

Schedule files and bundles hold one flat object for each: `{"fault": "kill", "at_s": 1, "for_s": 5, "node":
"s1"}`. Each kind therefore has a struct of that shape, which is derived from the fault's class. Its tag is
the name of the fault, unless it was stored under another one first.
"""

from collections.abc import Collection, Mapping
from functools import reduce
from math import isfinite
from operator import or_
from typing import TYPE_CHECKING, Any, ClassVar, cast

import msgspec
from msgspec import NODEFAULT, UNSET, UnsetType, structs

from cutheal.harness.faults import catalog
from cutheal.harness.faults.model import Fault, SelectedRequests
from cutheal.harness.faults.roles import Assignment

_OMITTED_IF_NONE = {"port": int, "requests": SelectedRequests}
"""The fields that only a cut of one port or of single requests has. Other faults are stored without them."""


class ScheduledFault(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="fault"
):
    """A fault with a start and a duration in scaled seconds. It has the fault's fields as attributes too.

    Example:
        entry = scheduled(KillNode(node="s1"), at_s=1, for_s=5)
        assert (entry.kind, entry.end_s, entry.fault) == ("kill", 6, KillNode(node="s1"))
    """

    fault_type: ClassVar[type[Fault]]

    at_s: float
    for_s: float

    def __post_init__(self) -> None:
        for name, value in (("at_s", self.at_s), ("for_s", self.for_s)):
            if not isfinite(value) or value < 0:
                raise ValueError(f"expected {name} of 0 or more scaled seconds, got {value}")
        fault = self.fault
        fault.check()
        if _form_of(fault) is not type(self):
            raise ValueError(f"{self.kind}: expected the name of a node, got ''")

    @property
    def fault(self) -> Fault:
        """What happens, without its times."""
        fields = structs.asdict(self)
        del fields["at_s"], fields["for_s"]
        return self.fault_type(**{name: value for name, value in fields.items() if value is not UNSET})

    @property
    def kind(self) -> str:
        """The stored name of the fault's kind."""
        return str(self.__struct_config__.tag)

    @property
    def nodes(self) -> set[str]:
        """The nodes that the fault names. It names none if it applies to all nodes, or to a new one."""
        return set(self.fault.targets)

    @property
    def end_s(self) -> float:
        """The time at which the fault ends. It is rounded, so that 0.1 + 0.2 gives 0.3."""
        return round(self.at_s + self.for_s, 6)

    def with_fault(self, fault: Fault) -> ScheduledFault:
        """Return another fault with the same times. Raises ValueError if it is invalid."""
        return scheduled(fault, at_s=self.at_s, for_s=self.for_s)

    def with_targets(self, assignment: Assignment) -> ScheduledFault:
        """Return a copy with other targets. Raises ValueError if that is invalid."""
        return self.with_fault(self.fault.with_targets(assignment))

    def __str__(self) -> str:
        return str(self.fault)


def scheduled(fault: Fault, *, at_s: float, for_s: float) -> ScheduledFault:
    """Give a fault a start and a duration. Raises ValueError if any of the three is invalid."""
    form = _form_of(fault)
    fields = {name: value for name, value in structs.asdict(fault).items() if name in form.__struct_fields__}
    return form(
        at_s=at_s, for_s=for_s, **{name: value for name, value in fields.items() if value is not None}
    )


def never_started(entry: ScheduledFault) -> bool:
    """Return whether a fault of a schedule that has been played waited for its log line in vain."""
    fault = entry.fault
    return isinstance(fault, catalog.AtLogLine) and fault.optional


def _stored_form(
    class_name: str,
    fault_type: type[Fault],
    tag: str | None = None,
    *,
    defaults: Mapping[str, object] = {},
    without: Collection[str] = (),
) -> type[ScheduledFault]:
    """Derive the struct that stores a kind of fault, with other defaults or fewer fields if it has those."""
    fields: list[tuple[str, Any, Any]] = []
    for field in sorted(structs.fields(fault_type), key=lambda field: not field.required):
        if field.name in _OMITTED_IF_NONE:
            fields.append((field.name, _OMITTED_IF_NONE[field.name] | UnsetType, UNSET))
        elif field.name not in without:
            fields.append((field.name, field.type, defaults.get(field.name, field.default)))
    form = msgspec.defstruct(
        class_name,
        fields,
        bases=(ScheduledFault,),
        module=__name__,
        namespace={"fault_type": fault_type, "__doc__": fault_type.__doc__},
        tag=tag or fault_type.__struct_config__.tag,
        frozen=True,
        kw_only=True,
    )
    return cast("type[ScheduledFault]", form)


# These forms have names, so that a schedule can be written in code: `Kill(node="s1", at_s=1, for_s=5)`.
Partition = _stored_form("Partition", catalog.PartitionNodes)
OneWay = _stored_form("OneWay", catalog.CutOneWay, "one-way")
Kill = _stored_form("Kill", catalog.KillNode)
Pause = _stored_form("Pause", catalog.PauseNode)
Join = _stored_form("Join", catalog.AddNode, "join")
Power = _stored_form("Power", catalog.LosePower, "power", defaults={"node": NODEFAULT})
AllPower = _stored_form("AllPower", catalog.LosePower, "all-power", without=["node"])
Rot = _stored_form("Rot", catalog.CorruptFiles)
Disk = _stored_form("Disk", catalog.InjectDiskFault, defaults={"trouble": "full"})
Clock = _stored_form("Clock", catalog.SetClock, defaults={"wrong": "+30s"})
Upgrade = _stored_form("Upgrade", catalog.UpgradeNode)
OnLog = _stored_form("OnLog", catalog.AtLogLine, "on-log")

_NAMED_FORMS = (Partition, OneWay, Kill, Pause, Join, Power, Rot, Disk, Clock, Upgrade, OnLog)

_FORMS = {
    fault_type: _stored_form(f"Scheduled{fault_type.__name__}", fault_type)
    for fault_type in catalog.FAULT_TYPES
    if fault_type is not catalog.Isolate  # A schedule has it as a partition from `others`.
    and all(form.fault_type is not fault_type for form in _NAMED_FORMS)
} | {form.fault_type: form for form in _NAMED_FORMS}

STORED_FORMS = {str(form.__struct_config__.tag): form for form in (*_FORMS.values(), AllPower)}
"""The struct of each kind, by its stored name."""

if TYPE_CHECKING:
    AnyScheduledFault = ScheduledFault
else:
    AnyScheduledFault = reduce(or_, STORED_FORMS.values())  # msgspec decodes a union by its tags.


def _form_of(fault: Fault) -> type[ScheduledFault]:
    return AllPower if isinstance(fault, catalog.LosePower) and not fault.node else _FORMS[type(fault)]
