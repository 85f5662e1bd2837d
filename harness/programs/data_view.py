"""The view of a node with `data=`. Its texts take far longer than a comparison, so they wait for a reader."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields, replace
from typing import Any

from cutheal.harness.programs.data_snapshot import DataSnapshot, snapshot_of
from cutheal.harness.programs.protocol import View

_FIELDS = tuple(field.name for field in fields(View))
_DERIVED = ("data", "digest", "lines")


class DataView(View):
    """A view whose `data`, `digest` and `lines` may be unset. They then follow from `values`."""

    __slots__ = ()

    def __getattr__(self, name: str) -> object:
        if name not in _DERIVED:
            raise AttributeError(f"a view has no attribute {name!r}")
        assert isinstance(self.values, DataSnapshot), "`with_data` has left the field unset"
        if name == "digest":
            return self.values.digest
        if name == "data":
            return self.values.texts
        listed = (f"{key}: {', '.join(entries) or '-'}" for key, entries in self.values.texts.items())
        return (*(self.status_lines or ()), *listed)


def with_data(status: View, data: Mapping[object, object]) -> View:
    """Return the view of a ready node together with what `data=` has returned."""
    view = _copy(status, {"values": snapshot_of(data), "status_lines": status.lines})
    for name in _DERIVED:
        object.__delattr__(view, name)
    return view


def with_fields(view: View, **changes: Any) -> View:
    """Like `dataclasses.replace`, which would compute the unset fields."""
    return _copy(view, changes) if isinstance(view, DataView) else replace(view, **changes)


def _copy(view: View, changes: Mapping[str, object]) -> View:
    copy = object.__new__(DataView)
    for name in _FIELDS:
        with suppress(AttributeError):
            object.__setattr__(copy, name, object.__getattribute__(view, name))
    for name, value in changes.items():
        object.__setattr__(copy, name, value)
    return copy
