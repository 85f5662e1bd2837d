"""Checks what a cluster reports about a program that never becomes ready."""

import pytest

from cutheal import ConditionNotMet


def match_timeout(start, look):
    """Call `start` with a `boot_real_s`, and return what `look` finds in the error of its timeout.

    On a busy machine, the program may not have got far enough yet, so the timeout is raised step by step.
    """
    for boot_real_s in (0.5, 5, 50):
        with pytest.raises(ConditionNotMet) as late:
            start(boot_real_s)
        if found := look(str(late.value)):
            return found
    raise late.value
