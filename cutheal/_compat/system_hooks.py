"""The members that `DistributedSystem` gained in 0.11, whose names an older subclass may use for its own.

A member counts as the subclass's own only if it could not have worked as a hook. The names of its parameters
alone prove nothing, because cutheal passes arguments by position.
"""

import inspect
from collections.abc import Iterator, Mapping
from typing import Any

import cutheal
from cutheal.coroutines import resolve_awaitable

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

ATTRIBUTES = ("any_node_takes_writes", "has_one_address", "netns", "stop_signal")

INSTANCE_ATTRIBUTES = ("name", "data_dir", "log", "program", "links", "faults")
"""Nodes or clusters have these, although their classes do not."""


def call_hook(system: object, name: str, **arguments: object) -> Any:
    """Call a hook, or the inherited hook if the subclass has used the name for something else.

    Raises:
        ProgramError: A method with other parameters has failed, and may or may not be meant as the hook.
    """
    *overrides, default = _members(system, name)
    for method in overrides:
        try:
            bound = inspect.signature(method, follow_wrapped=False).bind(*arguments.values())
        except TypeError:
            continue
        try:
            return resolve_awaitable(method(*arguments.values()))
        except (AttributeError, TypeError) as error:
            if [parameter.strip("_") for parameter in bound.arguments] == list(arguments):
                raise
            if not _expects_node_or_cluster(error, arguments):
                call = f"{name}({', '.join(arguments)}) raised {error!r}"
                raise cutheal.ProgramError(f"{call}; {describe_collision(type(system), name)}") from error
    return resolve_awaitable(default(*arguments.values()))


def refuse_methods_as_attributes(system: object) -> None:
    """Raise ProgramError if a method has the name of an attribute, because the method would count as true."""
    for name in ATTRIBUTES:
        if callable(getattr(system, name)):
            raise cutheal.ProgramError(describe_collision(type(system), name))


def describe_collision(cls: type, name: str) -> str:
    """Return the remedy for a member whose name cutheal uses too."""
    return f"cutheal uses the name {name} since 0.11, so rename {cls.__name__}.{name} if it is your own"


def _members(system: object, name: str) -> Iterator[Any]:
    """Yield what an object and each of its classes have under a name, up to `DistributedSystem`."""
    if name in vars(system):
        yield vars(system)[name]
    classes = type(system).__mro__
    for cls in classes[: classes.index(cutheal.DistributedSystem) + 1]:
        if name in vars(cls):
            member = vars(cls)[name]
            yield member.__get__(system, type(system)) if hasattr(member, "__get__") else member


def _expects_node_or_cluster(error: Exception, arguments: Mapping[str, object]) -> bool:
    """Return whether a method has used `tell` or `address` as a node or a cluster, which no hook can."""
    given = [arguments[name] for name in ("tell", "address") if name in arguments]
    given += [argument.__func__ for argument in given if inspect.ismethod(argument)]  # The error names this.
    if not isinstance(error, AttributeError) or not any(error.obj is argument for argument in given):
        return False
    return error.name in (*dir(cutheal.Node), *dir(cutheal.Cluster), *INSTANCE_ATTRIBUTES)
