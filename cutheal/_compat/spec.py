"""`profile` and `cp`, which were fields of `ClusterSpec` in releases up to 0.9."""

from functools import wraps
from typing import Any, TypeVar

from cutheal.harness.nodecore_program.keywords import with_variant

__tracebackhide__ = True

T = TypeVar("T")


def accepts_profile_and_cp(cls: type[T]) -> type[T]:
    """Give the class the two attributes, and make its constructor translate the two arguments."""
    init = cls.__init__

    @wraps(init)
    def translating_init(self: T, **fields: Any) -> None:
        init(self, **(with_variant(fields) if fields.keys() & {"profile", "cp"} else fields))

    cls.__init__ = translating_init  # type: ignore[assignment, method-assign]
    for name, default in (("profile", "documented"), ("cp", False)):
        setattr(cls, name, _option(name, default))
    return cls


def _option(name: str, default: object) -> property:
    return property(lambda spec: spec.variant.options.get(name, default))
