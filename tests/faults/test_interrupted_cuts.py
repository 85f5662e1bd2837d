"""Ctrl-C or a test's timeout in the middle of a cut or a heal leaves no fault active."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from types import FrameType

import pytest

from cutheal import Cut
from cutheal.harness.faults.topology import groups
from cutheal.harness.network.proxies.links import Links
from tests.doubles.world import EMBEDDED, REAL, world_fixture

WHOLE = "ooo"

world = world_fixture(REAL, EMBEDDED, nodes=2)


STRIDE = int(os.environ.get("INTERRUPT_EVERY", "311"))
"""The distance between the interruption points that are tried. With 1, all 4,000 are, which takes minutes."""

INTERRUPTIBLE_FILES = ("/harness/network/proxies/", "/harness/faults/ledger.py")


class Interruption:
    """Raises KeyboardInterrupt at one of the calls that the code of links makes, as a signal would.

    Args:
        at: The number of the event at which to raise. Calls count, and so do returns from C functions.
        functions: If not empty, only events in these functions count.
    """

    def __init__(self, at: int, functions: tuple[str, ...]) -> None:
        self._left = at
        self._functions = functions
        self.passed = 0

    def __call__(self, frame: FrameType, event: str, called: object) -> None:
        if event == "return" or not any(part in frame.f_code.co_filename for part in INTERRUPTIBLE_FILES):
            return
        if self._functions and frame.f_code.co_qualname not in self._functions:
            return
        # Python handles no signal just before a lock is released. Just after, the cut is being returned to
        # the test's `with`, where no code can catch one. The test's teardown heals such a cut.
        if getattr(called, "__name__", "") == "__exit__":
            return
        # Python 3.14 handles signals between `__enter__` and the block, so any `with` can keep its lock.
        if event == "c_return" and getattr(called, "__name__", "") == "__enter__":
            return
        self.passed += 1
        self._left -= 1
        if self._left == 0:
            sys.setprofile(None)
            raise KeyboardInterrupt

    @contextmanager
    def armed(self) -> Iterator[None]:
        sys.setprofile(self)
        try:
            yield
        finally:
            sys.setprofile(None)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # probes that were just opened
@pytest.mark.parametrize(
    ("cut", "stride", "functions"),
    [
        (Cut.HOLD, STRIDE, ()),
        (Cut.rate(10), STRIDE, ()),
        (Cut.RESET, 1, ("Links.cut", "Links.heal", "Links._end")),
    ],
    ids=["hold", "rate", "every step of cut and heal"],
)
def test_no_fault_stays_active_wherever_the_interrupt_arrives(
    links: Links, cut: Cut, stride: int, functions: tuple[str, ...]
) -> None:
    for at in count(1, stride):
        interruption = Interruption(at, functions)
        # If the interrupt hits a finalizer, Python drops it, and the cut continues as usual.
        with suppress(KeyboardInterrupt), interruption.armed(), links.cut(groups(["s1"], ["s2"]).edges, cut):
            pass
        assert not links._lock._is_owned(), f"interrupted at {at}"
        assert links.describe_cut_links() == (), f"interrupted at {at}"
        assert {cell.reading.code for cell in links.verify()} == {WHOLE}, f"interrupted at {at}"
        if interruption.passed < at:
            break
