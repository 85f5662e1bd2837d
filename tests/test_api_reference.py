"""The API reference has an entry for every exported name, and for whatever a public call returns."""

import inspect
import re
import runpy
import typing
from collections.abc import Iterator
from pkgutil import resolve_name

import cutheal
from cutheal import systems
from tests.pages import DOCS, page

HOOK = runpy.run_path(str(DOCS / "_hooks" / "api_reference.py"))
RETURNED = {name: resolve_name(f"{entry.module}:{name}") for name, entry in HOOK["RETURNED"].items()}
EXPORTED = [getattr(module, name) for module in (cutheal, systems) for name in module.__all__]
DOCUMENTED = [
    entry for entry in (*EXPORTED, *RETURNED.values()) if callable(entry) and hasattr(entry, "__name__")
]

PROTOCOL_METHODS = ("__call__", "__enter__", "__aenter__", "__iter__", "__next__", "__getitem__")


def functions_of(entry: object) -> Iterator[object]:
    """Yield a function, or the methods and the getters that the reference offers for a class."""
    if not isinstance(entry, type):
        yield entry
        return
    shown = None if entry.__module__.startswith("cutheal.systems") else HOOK["shown_members"](entry.__name__)
    public = [name for name in dir(entry) if not name.startswith("_")] if shown is None else shown
    for name in (*public, *PROTOCOL_METHODS):
        member = inspect.getattr_static(entry, name, None)
        wrapped = (getattr(member, attribute, None) for attribute in ("__func__", "fget", "func"))
        yield from filter(inspect.isfunction, (member, *wrapped))


def classes_in(annotation: object) -> Iterator[type]:
    """Yield cutheal's classes in an annotation, such as `Exit` in `Iterator[list[Exit]]`."""
    outer = typing.get_origin(annotation) or annotation
    if isinstance(outer, type) and outer.__module__.startswith("cutheal."):
        yield outer
    for argument in typing.get_args(annotation):
        yield from classes_in(argument)


def test_the_reference_lists_exactly_the_names_that_it_can_document() -> None:
    first_cells = re.findall(r"^\| `[^|]*", page("reference/api.md"), re.MULTILINE)
    listed = re.findall(r"`(\w+)`", "".join(first_cells))
    assert sorted(listed) == sorted([*{*cutheal.__all__, *RETURNED}, *systems.__all__])


def test_whatever_a_public_call_returns_has_an_entry() -> None:
    """Add a missing class to `RETURNED` in docs/_hooks/api_reference.py, and to a table of api.md."""
    missing = {
        f"{returned.__module__}.{returned.__name__}": function.__qualname__
        for entry in DOCUMENTED
        for function in functions_of(entry)
        for returned in classes_in(typing.get_type_hints(function).get("return"))
        if returned not in DOCUMENTED
    }
    assert missing == {}


def test_the_members_that_are_chosen_for_an_entry_exist() -> None:
    """The manual would silently omit one that has been renamed."""
    for name, entry in HOOK["RETURNED"].items():
        sources = [inspect.getsource(base) for base in RETURNED[name].__mro__ if "cutheal" in base.__module__]
        defined = re.findall(r"(?:def |self\.|^    (?!def ))(\w+)", "".join(sources), re.MULTILINE)
        assert set(entry.members or ()) <= set(defined), name


def test_every_entry_has_an_example() -> None:
    assert [entry.__name__ for entry in DOCUMENTED if "Example:" not in (entry.__doc__ or "")] == []
