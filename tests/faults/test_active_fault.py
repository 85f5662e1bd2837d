"""An active fault as a context manager: it always heals, and annotates exceptions that leave its block."""

import errno
from collections.abc import Callable

import pytest

from cutheal import Cut
from cutheal.harness.faults.active import ActiveCut, no_explanation


def make_fault(
    heal: Callable[[ActiveCut], None], explain: Callable[[Exception], str] = no_explanation
) -> ActiveCut:
    return ActiveCut(Cut.BLACKHOLE, [("s1", "s2")], frozenset(), heal, "isolate s1", explain)


def test_healed_fault_cannot_be_entered_again() -> None:
    """The second block would run without a fault, and could pass for that reason."""
    with make_fault(ActiveCut.record_end) as fault:
        pass
    with pytest.raises(RuntimeError), fault:
        pytest.fail("entered")


@pytest.mark.parametrize("problem", [KeyError("leader"), KeyboardInterrupt()], ids=repr)
def test_fault_is_healed_even_if_explaining_the_failure_raises(problem: BaseException) -> None:
    """The explanation calls the user's code, which may raise anything or be interrupted."""
    healed: list[ActiveCut] = []

    def explain(_raised: Exception) -> str:
        raise problem

    with pytest.raises((ZeroDivisionError, KeyboardInterrupt)), make_fault(healed.append, explain) as fault:
        _ = 1 / 0
    assert healed == [fault]


def test_failed_heal_does_not_hide_the_exception_of_the_block() -> None:
    def heal(_fault: ActiveCut) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with pytest.raises(ZeroDivisionError) as caught, make_fault(heal):
        _ = 1 / 0
    assert "No space left" in caught.value.__notes__[-1]
    with pytest.raises(OSError), make_fault(heal):  # noqa: PT011 - only the heal raises here
        pass


def test_failure_after_the_heal_is_not_attributed_to_the_fault() -> None:
    fault = make_fault(ActiveCut.record_end)

    def block() -> None:
        with fault:
            fault.heal()
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError) as caught:
        block()
    assert not hasattr(caught.value, "__notes__")
    assert repr(fault) == "<isolate s1, healed>"
