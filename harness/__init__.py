"""The test harness: it starts systems under test, injects faults, and checks the results."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cutheal.harness.faults.cut import Cut as Cut
else:  # each process of the harness imports this file
    __all__ = ["Cut"]

    def __getattr__(name: str) -> object:
        if name != "Cut":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from cutheal.harness.faults.cut import Cut  # noqa: PLC0415

        return Cut


if __name__ == "harness":  # the name of earlier releases
    from cutheal._compat.imports import alias_package

    alias_package(__name__)
