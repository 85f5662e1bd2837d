"""Checks that `pytest --cutheal-sweep` can intercept connections."""

from cutheal.harness.cli.commands.doctor.finding import MachineFinding, needs_linux, warning
from cutheal.harness.sweep.interception.errors import InterceptionUnavailable
from cutheal.harness.sweep.interception.self_check import check_interception

NAME = "sweeps"


def check_sweeps() -> MachineFinding:
    """Intercept a request of a child process, as a sweep does when it starts."""
    if finding := needs_linux(NAME):
        return finding
    try:
        check_interception()
    except InterceptionUnavailable as error:
        return warning(NAME, str(error), "this affects only --cutheal-sweep; run it in a virtual machine")
    return MachineFinding(NAME, "the connections of existing tests can be intercepted (--cutheal-sweep)")
