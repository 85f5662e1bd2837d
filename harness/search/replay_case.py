"""Reads and writes a bundle's `schedule.json`, which records a failed test and the faults that it ran under.

The file holds everything that is needed to rerun the test from any directory: where pytest was started, its
arguments, and the schedule of each `cluster.nemesis()` block.
"""

import os
from collections.abc import Iterable
from hashlib import sha256
from pathlib import Path
from typing import Self

import msgspec

from cutheal.errors import CuthealError
from cutheal.harness.cluster.reuse.age import ClusterAge, EarlierRun, age_or_none
from cutheal.harness.faults import schedule
from cutheal.harness.faults.roles import FaultStart
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.search.failure_signature import FailureSignature
from cutheal.text_files import UnreadableFile, read_json_text

SCHEDULE_FILE = "schedule.json"

MAX_SPEED = 20
"""This is the same limit as for the `speed=` of a cluster."""

FINGERPRINT_DIGITS = 12


class InvalidBundle(CuthealError, ValueError):
    """A path is not a bundle that can be replayed or minimized. The message says why, in one line."""


class ReplayCase(msgspec.Struct, frozen=True, kw_only=True):
    """A failed test and its faults. Where the JSON name of a field differs, it is pinned below.

    Args:
        test: The test's pytest node ID.
        arguments: The pytest arguments that run only this test, with the same random seeds.
        directory: The directory in which pytest was started.
        reason: The key of the failure's signature. See `FailureSignature`.
        message: The error's type and first line. Early releases did not record it.
        time_scale: The cluster's wall-clock seconds per scaled second. Early releases did not record it.
        blocks: The schedule of each `cluster.nemesis()` block, in the order in which the blocks began. Times
            are relative to the start of the block. `cutheal replay` plays these, and users may edit them.
        starts: For each block, when each fault began, which node led then, and which nodes its roles stood
            for. A replay does not use this: it resolves the roles again.
        rounds: For each block, the number of iterations of its loop.
        applied: For each cluster, all faults that were injected, by a nemesis or by direct calls. Times are
            relative to the start of the cluster.
        client_seed: A seed for the clients' operations, which is combined with that of their plan unless
            it is 0.
        earlier: The runs that a search had already made on the same cluster, oldest first. `cutheal replay`
            ages a new cluster with them before it plays `blocks`.
        speed: The factor by which a search had accelerated the cluster.
        deterministic_seed: The kernel's seed, if the test failed in a deterministic run.
        fingerprint: A hash of the logs, histories and outcome of that deterministic run.

    """

    test: str
    arguments: tuple[str, ...]
    directory: str = msgspec.field(name="folder")
    reason: str = ""
    message: str = ""
    time_scale: float | None = None
    blocks: tuple[Schedule, ...] = ()
    starts: tuple[tuple[FaultStart, ...], ...] = ()
    rounds: tuple[int, ...] = ()
    applied: tuple[Schedule, ...] = msgspec.field(default=(), name="done")
    client_seed: int = 0
    earlier: tuple[EarlierRun, ...] = ()
    speed: float = 1.0
    deterministic_seed: int | None = msgspec.field(default=None, name="exact")
    fingerprint: str = ""

    @classmethod
    def read(cls, bundle: Path) -> Self:
        """Read a case from a bundle directory or from the file itself, or raise `InvalidBundle`."""
        path = bundle / SCHEDULE_FILE if bundle.is_dir() else bundle
        if not path.exists():
            raise InvalidBundle(f"{path} does not exist; pass the bundle directory of a failed test")
        try:
            case = schedule.from_json(read_json_text(path), cls)
            _check_limits(case)
        except UnreadableFile as error:
            raise InvalidBundle(str(error)) from None
        except ValueError as error:
            raise InvalidBundle(f"{path}: {error}") from None
        return case

    @property
    def signature(self) -> FailureSignature | None:
        """The signature of the failure, or None if an early release wrote the bundle."""
        return FailureSignature.from_key(self.reason) if self.reason else None

    @property
    def schedules(self) -> tuple[Schedule, ...]:
        """Every schedule that a replay plays, in order."""
        earlier_blocks = tuple(block for run in self.earlier for block in run.blocks)
        return earlier_blocks + self.blocks

    @property
    def age(self) -> ClusterAge | None:
        """How the cluster differed from a new one when the failed run began, or None if it did not."""
        return age_or_none(self.earlier, self.speed)

    @property
    def working_directory(self) -> Path:
        """The directory in which to start pytest.

        For a bundle from another machine, this is the current directory, provided that it has the test.
        """
        recorded = Path(self.directory)
        test_file = Path(self.test.partition("::")[0])
        if not recorded.is_dir() and test_file.exists():
            return Path.cwd()
        return recorded

    def starts_of(self, block: int) -> tuple[FaultStart, ...]:
        """Return how the faults of a block began. Bundles of earlier releases do not record that."""
        return self.starts[block] if block < len(self.starts) else ()

    def to_json(self) -> str:
        """Return the case as indented JSON that a user can edit."""
        # JSON cannot represent a path that is not valid UTF-8.
        directory = os.fsencode(self.directory).decode("utf-8", "backslashreplace")
        encoded = msgspec.json.encode(msgspec.structs.replace(self, directory=directory))
        return msgspec.json.format(encoded, indent=2).decode() + "\n"


def _check_limits(case: ReplayCase) -> None:
    for block in case.schedules:
        schedule.check_length(block)
    if not 1 <= case.speed <= MAX_SPEED:
        raise ValueError(f"expected a speed from 1 to {MAX_SPEED}, got {case.speed:g}")


def fingerprint(files: Iterable[Path], outcome: str) -> str:
    """Return a hash that is equal for runs with identical logs, histories and outcomes."""
    digests = (sha256(file.read_bytes() if file.exists() else b"").digest() for file in files)
    return sha256(b"".join(digests) + outcome.encode()).hexdigest()[:FINGERPRINT_DIGITS]
