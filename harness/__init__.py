"""The test harness: it starts systems under test, injects faults, and checks the results."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cutheal.harness.faults.cut import Cut as Cut
else:  # each process of the harness imports this file
    from lazy_loader import attach

    __getattr__, _, __all__ = attach(__name__, submod_attrs={"faults.cut": ["Cut"]})

if __name__ == "harness":  # the name of earlier releases
    from cutheal._compat.imports import alias_package

    alias_package(__name__)
