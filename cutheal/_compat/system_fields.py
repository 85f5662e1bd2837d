"""The arguments that ready-made systems gained after 0.10, whose names a subclass may use for its own."""

import inspect
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import MISSING
from functools import cached_property, wraps
from typing import Any

from cutheal import ProgramError
from cutheal._compat.system_hooks import describe_collision

RESERVED_PREFIX = "_cutheal_"
"""Every member that a system gains after 0.11 begins with this."""

MAY_MEAN_A_SERVER = re.compile(
    r"^\W*v?\d|latest|lts|alpine|pg|postg|patroni|redis|valkey|mysql|maria|galera|mongo|etcd|zookeeper|nats"
    r"|rabbit|kafka|nodecore",
    re.IGNORECASE,
)
"""This includes mistyped versions, which must never select whichever server is installed."""


def admit_subclass(cls: type[Any]) -> None:
    """Let `__init__` pass over a property `version`. Raise ProgramError if it would hide another method."""
    for name in ("netns", "user", "password", "database"):
        if name in cls.__dataclass_fields__ and _is_computed(inspect.getattr_static(cls, name)):
            raise ProgramError(describe_collision(cls, name))
    version = inspect.getattr_static(cls, "version")
    if isinstance(version, property) and version.fset is None:
        cls.version = version.setter(_discard)


def has_own_version(system: Any) -> bool:
    """Return whether `version` is a member of a user's subclass that cannot be the version of a server."""
    declared = inspect.getattr_static(type(system), "version")
    if inspect.ismemberdescriptor(declared):  # The dataclass has slots.
        declared = system.__dataclass_fields__["version"].default
    if isinstance(declared, property):
        return declared.fset is _discard
    if declared is None or declared is MISSING or _may_mean_a_server(declared):
        return False
    return not _may_mean_a_server(vars(system).get("version") if _is_computed(declared) else system.version)


def store_version(system: Any, named: object) -> None:
    """Store a server's version as text, so that 16 equals "16". Leave a subclass's own `version` readable."""
    is_defaulted = (
        system.__dataclass_fields__["version"].default is None and vars(system).get("version") is None
    )
    if named is not None:
        object.__setattr__(system, "version", str(named))
    elif is_defaulted and has_own_version(system):
        vars(system).pop("version", None)  # The default would hide a method or a class attribute.


@contextmanager
def naming_collision(system: object, name: str) -> Iterator[None]:
    """Add the collision to a ProgramError about an argument, if a user's subclass has declared that too."""
    try:
        yield
    except ProgramError as error:
        users = (cls for cls in type(system).__mro__ if not cls.__module__.startswith("cutheal."))
        remedy = describe_collision(type(system), name)
        if any(name in inspect.get_annotations(cls) for cls in users) and remedy not in str(error):
            error.args = (f"{error}; {remedy}",)
        raise


def accept_argument(cls: type[Any], name: str) -> None:
    """Make a dataclass store a keyword argument under `RESERVED_PREFIX`, unless it has such a field itself.

    Call this from `__new__`, because each dataclass gets its `__init__` after the class has been created.
    """
    for base in cls.__mro__:
        init = vars(base).get("__init__")
        if inspect.isfunction(init) and RESERVED_PREFIX + name not in vars(init):
            parameters = inspect.signature(init).parameters
            if RESERVED_PREFIX + name in parameters and name not in parameters:
                base.__init__ = _renaming(init, name)  # type: ignore[misc]


def _renaming(init: Callable[..., None], name: str) -> Callable[..., None]:
    @wraps(init)
    def renaming_init(self: object, *arguments: object, **keywords: object) -> None:
        if name in keywords:
            keywords[RESERVED_PREFIX + name] = keywords.pop(name)
        init(self, *arguments, **keywords)

    vars(renaming_init)[RESERVED_PREFIX + name] = True
    return renaming_init


def _may_mean_a_server(value: object) -> bool:
    return isinstance(value, str | int | float | tuple) and bool(MAY_MEAN_A_SERVER.search(str(value)))


def _is_computed(member: object) -> bool:
    if isinstance(member, property):
        return member.fset is None
    return inspect.isfunction(member) or isinstance(member, classmethod | staticmethod | cached_property)


def _discard(system: Any, value: object) -> None:
    if value is not None and value != system.version:  # `dataclasses.replace` passes the property's value.
        raise ProgramError(describe_collision(type(system), "version"))
