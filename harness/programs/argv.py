"""Validates a command line that a test has given, for a node or for a client host."""

from collections.abc import Sequence

from cutheal.harness.programs.protocol import ProgramError
from cutheal.output import masking


def check_argv(argv: Sequence[object]) -> None:
    """Raise ProgramError unless the value is a nonempty list of strings. Its secrets are learned."""
    if isinstance(argv, str):
        raise ProgramError(f"argv: expected a list such as {argv.split()!r}, got the string {argv!r}")
    if not argv:
        raise ProgramError("argv: expected the command and its arguments, got an empty list")
    for argument in argv:
        if not isinstance(argument, str):
            raise ProgramError(f"argv: expected strings, got {argument!r}")
    masking.learn_from(repr(argv))
    masking.learn_tokens(argv)
