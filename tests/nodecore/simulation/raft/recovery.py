"""Checks that a member could recover from a power loss, by recovering a copy of its disk.

A copy does not disturb the run, so a run can try many more crash points than it could survive for real.
"""

import random
from collections import Counter, deque
from pathlib import Path

from cutheal.nodecore.core.raft.persistent_state import PersistentState
from cutheal.nodecore.raft.storage import DataDirectory, open_data_directory
from cutheal.nodecore.raft.storage_errors import UnreadableData
from tests.nodecore.simulation.outcome import Violation
from tests.nodecore.simulation.raft.disk import SimulatedDisk
from tests.nodecore.simulation.raft.safety import SafetyChecker

DATA_DIR = Path("/data")
SPARE_BYTES = 16 * 1024
"""Less than in production, so that a full disk soon has an effect."""
SEQUENCE_LENGTH = 4


class RecoveryChecker:
    """Opens data directories with the real recovery code, and checks the result."""

    def __init__(self, safety: SafetyChecker, rng: random.Random) -> None:
        self._safety = safety
        self._rng = rng
        self._occurrences: Counter[tuple[str, ...]] = Counter()

    def recover(self, address: str, disk: SimulatedDisk) -> tuple[DataDirectory, PersistentState]:
        try:
            directory, stored = open_data_directory(disk, DATA_DIR, address, SPARE_BYTES)
        except UnreadableData as error:
            raise Violation(f"{address} cannot open its data directory: {error}") from error
        self._safety.check_recovery(address, stored)
        return directory, stored

    def check_power_loss(self, address: str, disk: SimulatedDisk) -> None:
        self.recover(address, disk.after_power_loss())

    def watch(self, address: str, disk: SimulatedDisk) -> None:
        """Try a power loss at the n-th occurrence of each sequence of operations with probability 1/n."""
        recent: deque[str] = deque(maxlen=SEQUENCE_LENGTH)

        def before_operation(name: str) -> None:
            recent.append(name)
            sequence = tuple(recent)
            self._occurrences[sequence] += 1
            if self._rng.random() * self._occurrences[sequence] < 1:
                self.check_power_loss(address, disk)

        disk.before_operation = before_operation
