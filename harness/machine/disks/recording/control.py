"""The test's side of the recording of one disk."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from cutheal.harness.machine.control_channel import CommandClient
from cutheal.harness.machine.disks.power_states import PowerState
from cutheal.harness.machine.disks.recording.steps import Step, read_steps

REQUESTS_FILE, STEPS_FILE = "requests", "steps.jsonl"

RESPONSE_TIMEOUT_REAL_S = 600.0
"""A recording at its limits takes about a minute to replay."""


class RecordingLimits(NamedTuple):
    """The largest recording of one disk. `size_bytes` covers all writes, and all copies of the files."""

    size_bytes: int = 4 << 30
    steps: int = 1_000_000


class Spacing(NamedTuple):
    """The least distance between the further checkpoints that shorten the replay for each instant.

    Args:
        requests: A number of requests.
        log_per_copy: The size of those requests, as a multiple of that of the checkpoint. With 1, these
            checkpoints together take no more space than the log.
    """

    requests: int
    log_per_copy: float


SPACING = Spacing(requests=250, log_per_copy=1)


class Remains(NamedTuple):
    """How the files of a power loss differ from those of a kill at the same instant.

    Args:
        losses: Clauses such as "`orders.json` is empty", with those about contents first.
        digest: Two states of one instant have equal files if they agree in this.
        was_durable: Whether there was no unsynced work, so that all states are equal.
    """

    losses: Sequence[str] = ()
    digest: str = ""
    was_durable: bool = False


class RecordingControl:
    """One recording of a disk. Its methods raise ValueError with the reason if the disk refuses.

    Args:
        address: The control address of the disk's process.
        directory: Where the recording is kept, on the file system of the backing directory.
    """

    def __init__(self, address: str, directory: Path) -> None:
        self._control = CommandClient(address, RESPONSE_TIMEOUT_REAL_S)
        self.directory = directory

    def start(self, limits: RecordingLimits) -> None:
        """Copy the files, and log every request from now on."""
        self._request("start", limits=limits)

    def finish(self, *, is_down: bool, spacing: Spacing = SPACING) -> list[tuple[float, float]]:
        """End the recording and verify it. Return the periods in which the files are not known."""
        response = self._request("finish", is_down=is_down, spacing=spacing)
        return [(since, until) for since, until in response["gaps"]]

    def steps(self) -> list[Step]:
        """Return the steps of a finished recording, oldest first."""
        return list(read_steps(self.directory / STEPS_FILE))

    def keep_files(self) -> None:
        """Copy the files that the disk has now, for `put_back`."""
        self._request("keep_files")

    def put_back(self) -> None:
        """Replace the files of the disk with those that `keep_files` has copied. The node must be down."""
        self._request("put_back")

    def restore(self, time: float, state: PowerState | None = None) -> Remains:
        """Give the disk the files that it had before a CLOCK_MONOTONIC time. The node must be down.

        With a `state`, they are the files that a power loss leaves.
        """
        return Remains(*self._request("restore", time=time, state=state)["remains"])

    def export(self, time: float, state: PowerState | None, target: Path) -> None:
        """Create a directory with the files that `restore` would give the disk."""
        self._request("export", time=time, state=state, target=str(target))

    def load(self) -> None:
        """Replace the files of the disk with those in `directory`, which `export` has created."""
        self._request("load")

    def discard(self) -> None:
        """End the recording if it is in progress, and delete it."""
        self._request("discard")

    def _request(self, how: str, **arguments: object) -> dict[str, Any]:
        return self._control.request(do="recording", how=how, directory=str(self.directory), **arguments)
