"""Recovers the facts of a failure from a bundle of release 0.8 or earlier, which has only its message.

The patterns match the wording of those releases, so never adapt them to today's messages.
"""

import re
from collections.abc import Sequence

from cutheal.outcomes.failure_facts import FailureFacts, NodeExit, TimedOutWait

_WAIT = re.compile(r"waited (?P<seconds>[\d.]+) s for (?P<condition>.*?); last seen: ?(?P<seen>.*)")
_DATA_DIFFERENCE = re.compile(r"\S+: \S+ has ")
_NODE_EXIT = re.compile(r"a node ended by itself: (\S+) \(pid \d+\) (.*)")
_CLIENT_ERRORS = re.compile(r"[\d,]+ operations? ended with: ")


def parse_failure(message: Sequence[str]) -> FailureFacts:
    """Parse the lines of an exception's message, the first of them without the name of the exception."""
    first, *rest = message or [""]
    wait = divergence = node_exit = None
    if match := _WAIT.match(first):
        wait = TimedOutWait(match["condition"], float(match["seconds"]), match["seen"])
        if wait.condition == "wait_converged":
            differences = [line.partition(" (for ")[0] for line in rest]
            about_data = list(filter(_DATA_DIFFERENCE.match, differences))
            divergence = next(iter(about_data or differences), "the nodes do not agree")
    elif match := _NODE_EXIT.match(first):
        node_exit = NodeExit(match[1], f"{match[1]} {match[2]}")
    client_errors = next(filter(_CLIENT_ERRORS.match, rest), None)
    return FailureFacts(wait, divergence, node_exit, client_errors)
