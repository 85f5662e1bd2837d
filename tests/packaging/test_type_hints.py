"""Libraries such as pydantic and Sphinx evaluate the annotations of what they are given."""

import inspect
import typing

import pytest

import cutheal
from cutheal import lazy_types, systems

EXPORTED = {name: getattr(module, name) for module in (cutheal, systems) for name in module.__all__}
RETURNED = ("CheckedWorkload", "NemesisFactory", "NodeDisk", "Recording", "ReplicationResult", "Triggers")


def functions_of(exported):
    yield exported
    for name in dir(exported) if isinstance(exported, type) else ():
        if not name.startswith("_") or name.endswith("__"):
            member = inspect.getattr_static(exported, name, None)
            wrapped = (getattr(member, attribute, None) for attribute in ("__func__", "fget", "fset", "func"))
            yield from filter(inspect.isfunction, (member, *wrapped))


@pytest.mark.parametrize("name", [*EXPORTED, *RETURNED])
def test_the_type_hints_of_everything_public_resolve(name):
    exported = EXPORTED[name] if name in EXPORTED else getattr(lazy_types, name)
    if isinstance(exported, type) or inspect.isfunction(exported):
        for function in functions_of(exported):
            typing.get_type_hints(function)
