"""Structured details that cutheal's exceptions carry for the failure report.

The report builds its headline from these fields and never parses an exception's message, so messages can be
reworded freely. The field names are stored in bundles and must not change.
"""

from msgspec import Struct, structs

_ATTRIBUTE = "cutheal_failure_facts"


class TimedOutWait(Struct, frozen=True):
    """A wait that timed out: the name of its condition, its duration, and its last observation."""

    condition: str
    waited_real_s: float
    last_seen: str


class NodeExit(Struct, frozen=True):
    """A node that exited unexpectedly, and one line that says how."""

    node: str
    summary: str


class FailureFacts(Struct, frozen=True, omit_defaults=True):
    """What cutheal knows about the exception that failed a test.

    Args:
        wait: The wait that timed out.
        divergence: The most telling difference between the nodes, or from the value that the test expected.
        node_exit: The node that exited while the test was waiting.
        client_errors: A summary of the error with which most client operations ended.
        headline: The whole headline, if the exception already names the faults that matter.
        key: The first key that a replication check has found to be wrong.
        is_gap: Whether the exception says that the test has tested less than it asked for.
        is_of_machine: Whether the headline names a problem of the machine, to which no fault adds anything.
    """

    wait: TimedOutWait | None = None
    divergence: str | None = None
    node_exit: NodeExit | None = None
    client_errors: str | None = None
    headline: str | None = None
    key: str | None = None
    is_gap: bool = False
    is_of_machine: bool = False


def with_facts[E: BaseException](error: E, **fields: object) -> E:
    """Add fields of `FailureFacts` to an exception, and return the exception.

    Example:
        raise with_facts(NodeDied(message), node_exit=NodeExit("s1", "s1 exited with status 1"))
    """
    vars(error)[_ATTRIBUTE] = structs.replace(attached_facts(error), **fields)
    return error


def attached_facts(error: BaseException) -> FailureFacts:
    """Return the facts that `with_facts` added to an exception. They are empty if it added none."""
    facts: FailureFacts = vars(error).get(_ATTRIBUTE, FailureFacts())
    return facts
