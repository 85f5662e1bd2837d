"""The errors that end a sweep."""

from cutheal.outcomes.errors import CuthealError


class SweepInconclusive(CuthealError):
    """The sweep cannot say anything about the project. The message says why."""


class SweepInterrupted(CuthealError):
    """The sweep is being stopped, so a worker has abandoned its run."""


class OutOfTime(CuthealError):
    """A run was ended because the time budget has been exceeded."""


class NoSecondAttempt(CuthealError):
    """An operation cannot be made again after its partial write. The message is the reason."""
