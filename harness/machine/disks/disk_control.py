"""The test's side of a simulated disk: the methods of `node.disk`, and the objects that they return."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from threading import Lock

import msgspec
from msgspec import Struct

from cutheal.harness.faults.active import ActiveFault, FaultCallback, record_instant_fault
from cutheal.harness.faults.catalog import InjectDiskFault
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.faults.parameters import SLOW_MAX_MS, DiskFaultKind, require_integer
from cutheal.harness.machine.control_channel import CommandClient
from cutheal.harness.machine.disks.file_content import FileLoss
from cutheal.output.excerpt import pluralize

RESPONSE_TIMEOUT_REAL_S = 60.0
"""A rollback takes about a second for a few hundred megabytes."""

LISTED_MAX = 3
"""The description of a power loss names at most this many files, and as many directory changes."""

BLOCK_SYNCS = "power"
"""The internal kind of fault that blocks all syncs while the power is failing. None of them succeeds."""

NO_DISK = "cannot mount a simulated disk: "
"""A disk's process logs this prefix, followed by the reason, if this machine does not allow FUSE mounts."""

FilePosition = tuple[str, int]
"""A path on the disk, and a byte offset in that file."""


class LostPower(Struct, frozen=True):
    """What a disk lost in a power loss. It is falsy if nothing was lost, so that the test proved nothing.

    Args:
        files: The loss of each file, by its path on the disk.
        names: The directory changes that were undone, newest first: `("made", path)`, `("removed", path)`,
            `("renamed", source, target)` or `("exchanged", path, other_path)`.
        attributes: The paths that have got an earlier mode, owner or extended attribute back.

    Example:
        lost = cluster["s1"].lose_power()
        assert lost.files["wal"].writes > 0
    """

    files: dict[str, FileLoss]
    names: list[tuple[str, ...]]
    attributes: list[str] = []

    def __bool__(self) -> bool:
        return bool(self.files or self.names or self.attributes)


class DiskCounts(Struct, frozen=True):
    """The counters of a disk.

    Args:
        writes: The number of writes. Those through `mmap` count when their pages are written back.
        syncs: The number of syncs of files and directories.
        unsynced: For each file, the number of writes that a power loss would discard now.

    Example:
        assert cluster["s1"].disk.counts().unsynced == {}
    """

    writes: int
    syncs: int
    unsynced: dict[str, int]


class DiskFault(ActiveFault):
    """An active disk fault. It lasts until its block ends, or until you call `heal()`.

    Example:
        with node.disk.slow(50) as fault:
            ...
        assert fault.calls > 0
    """

    def __init__(
        self, control: CommandClient, node: str, kind: DiskFaultKind, ms: float = 0.0, *, once: bool = False
    ) -> None:
        self.node = node
        self.kind = kind
        self.ms = ms
        self._once = once
        self._control = control
        self._id: int | None = self._inject()
        """The number by which the disk's process knows the fault, or None while it is suspended."""
        self._earlier_calls = 0
        value = InjectDiskFault(node=node, trouble=kind, ms=ms)
        super().__init__(f"the {value}", self._end, value=value)

    @property
    def calls(self) -> int:
        """The number of the node's system calls that the fault has affected so far."""
        fault_id = self._id
        if fault_id is None:
            return self._earlier_calls
        return self._earlier_calls + int(self._control.request(do="met", number=fault_id)["calls"])

    def suspend(self) -> None:
        """Lift the fault temporarily, which releases the calls that it is delaying."""
        if self._id is not None:
            self._earlier_calls += int(self._control.request(do="heal", number=self._id)["calls"])
            self._id = None

    def resume(self) -> None:
        """Inject a suspended fault again, unless it has been healed."""
        if self.ended is None:
            self._id = self._inject()

    def _inject(self) -> int:
        return int(
            self._control.request(do="inject", kind=self.kind, slow_ms=self.ms, once=self._once)["number"]
        )

    def _end(self, _: ActiveFault) -> None:
        if self.ended is None:
            self.suspend()
            self.impact = f"affected {pluralize(self._earlier_calls, 'call')}"
            self.had_no_effect = not self._earlier_calls
            self.record_end()


class DiskControl:
    """Injects faults into one simulated disk. Every method raises OSError if its process does not respond.

    Args:
        address: The control address of the disk's process.
        node: The name of the node that uses the disk.
        note: Records a fault in the cluster's history and report.

    Example:
        with DiskControl("127.0.0.1:4711").full() as fault:
            ...  # the node writes
        assert fault.calls > 0
    """

    def __init__(self, address: str, node: str = "a node", note: FaultCallback = lambda _: None) -> None:
        self.is_down: Callable[[], bool] = lambda: True
        """Returns whether the node is down. Corrupting a running node's files has unpredictable results."""
        self.sync_warning: str | None = None
        """A warning that this disk cannot see `sync()`. It is appended to the description of any loss."""
        self._control = CommandClient(address, RESPONSE_TIMEOUT_REAL_S)
        self.control_address = address
        """For cutheal itself, which records the disk through it."""
        self._node = node
        self._note = note
        self._slow_faults: list[DiskFault] = []
        self._corruptions: list[ActiveFault] = []
        """These faults stay active until the bits are restored, or the disk is wiped."""
        self._sync_blocker_id: int | None = None
        self._suspensions = 0
        self._suspensions_lock = Lock()

    def full(self) -> DiskFault:
        """Make the disk full. Calls that need a new block fail with ENOSPC, and overwrites still succeed.

        As on ext4, a write that begins inside a file's last block fills that, and returns a short count.

        Example:
            with node.disk.full():
                ...
        """
        return self.inject("full")

    def slow(self, ms: float) -> DiskFault:
        """Delay each sync, and any I/O that bypasses the page cache, by `ms` wall-clock milliseconds.

        Example:
            with node.disk.slow(100):
                ...
        """
        ms = float(ms)
        if not 0 < ms <= SLOW_MAX_MS:
            raise ValueError(f"ms: expected more than 0 and up to {SLOW_MAX_MS}, got {ms:g}")
        slow_fault = self.inject("slow", ms)
        self._slow_faults.append(slow_fault)
        return slow_fault

    def fail(self, call: str) -> DiskFault:
        """Make every `"fsync"` fail with EIO.

        As on Linux, the data stays readable but never reaches the disk. A later sync succeeds, and makes
        only the writes since the failure durable.

        Example:
            with node.disk.fail("fsync"):
                ...
        """
        if call != "fsync":
            raise ValueError(f"call: expected 'fsync', got {call!r}")
        return self.inject("fsync")

    def flip_bits(self, pattern: str, count: int = 1, seed: int = 0) -> list[FilePosition]:
        """Flip `count` random bits in the files that match a glob pattern. Return each file and offset.

        Raises:
            ValueError: The node is running, or no file matches.

        Example:
            node.kill()
            node.disk.flip_bits("**/*.blk")
        """
        require_integer("count", count, 1)
        require_integer("seed", seed)
        positions = self._change_files("flip_bits", pattern=pattern, count=count, seed=seed)
        where = _describe_positions(positions)
        facts = FaultFacts(FaultKind.CORRUPTION, nodes=(self._node,), detail=where)
        corruption = ActiveFault(f"the disk of {self._node} is corrupted at {where}", facts=facts)
        self._corruptions.append(corruption)
        self._note(corruption)
        return positions

    def try_flip_bit(self, pattern: str, seed: int) -> None:
        """Flip one bit, as the nemesis does. If that is impossible, record the reason instead of raising."""
        try:
            self.flip_bits(pattern, seed=seed)
        except ValueError as reason:
            self._record_event(f"the disk of {self._node} was not corrupted: {reason}")

    def restore_bits(self) -> list[FilePosition]:
        """Undo `flip_bits`, except where the node has overwritten the byte. Return the restored positions.

        Example:
            flipped = node.disk.flip_bits("wal")
            assert node.disk.restore_bits() == flipped
        """
        positions = self._change_files("mend")
        self._end_corruptions()
        self._record_event(f"the disk of {self._node} was restored at {_describe_positions(positions)}")
        return positions

    def truncate(self, pattern: str, size_bytes: int = 0) -> list[FilePosition]:
        """Truncate the matching files that are longer than `size_bytes`. Return each file and its new size.

        Raises:
            ValueError: The node is running, or no such file exists.

        Example:
            node.kill()
            node.disk.truncate("wal/*.log", size_bytes=100)
        """
        require_integer("size_bytes", size_bytes, 0)
        positions = self._change_files("truncate", pattern=pattern, size=size_bytes)
        where = _describe_positions(positions)
        facts = FaultFacts(FaultKind.TRUNCATION, nodes=(self._node,), detail=where, loses_data=True)
        description = f"files on the disk of {self._node} were truncated at {where}"
        record_instant_fault(description, self._note, facts=facts)
        return positions

    def sync(self) -> None:
        """Make everything that the node has written durable, as the `sync` command does.

        Example:
            node.disk.sync()
            assert not node.lose_power()
        """
        self._control.request(do="sync")

    def counts(self) -> DiskCounts:
        """Return how often the node has written and synced, and what a power loss would discard now.

        Example:
            assert node.disk.counts().syncs > 0
        """
        return msgspec.convert(self._control.request(do="status"), DiskCounts)

    def begin_to_lose_power(self) -> None:
        """Block all syncs, so that nothing more becomes durable while the node is being killed."""
        if self._sync_blocker_id is None:
            response = self._control.request(do="inject", kind=BLOCK_SYNCS, slow_ms=SLOW_MAX_MS)
            self._sync_blocker_id = int(response["number"])

    def lose_power(self, seed: int | None = None) -> LostPower:
        """Discard everything that is not durable. `node.lose_power()` calls this after killing the node.

        Args:
            seed: Lets a random part of the unsynced data survive, because ext4 may write it at any time.
                Overwritten blocks survive in any order, and the last one may be torn. Appended data and
                directory changes survive up to some point. With None, nothing survives.
        """
        lost = msgspec.convert(self._control.request(do="lose_power", seed=seed), LostPower)
        had_no_effect = not lost and not self.counts().writes
        detail = "nothing was ever written to its disk" if had_no_effect else describe_loss(lost)
        # Headlines repeat the facts, so only the description lists the files.
        counts = describe_loss(lost, lists_files=False) if lost else detail
        facts = FaultFacts(FaultKind.POWER_LOSS, nodes=(self._node,), detail=counts, loses_data=bool(lost))
        description = f"{self._node} lost power: {detail}"
        if lost and self.sync_warning:
            description += f"; {self.sync_warning}"
        record_instant_fault(description, self._note, facts=facts, had_no_effect=had_no_effect)
        return lost

    def forget(self) -> None:
        """Drop all state about the disk's files, because the directory is about to be wiped."""
        self._control.request(do="empty")
        self._end_corruptions()

    @contextmanager
    def delays_suspended(self) -> Iterator[None]:
        """Suspend all delays, because a process that waits for FUSE can be neither stopped nor killed.

        Blocks may be nested, or overlap in several threads. The delays resume when the last one ends.
        """
        with self._suspensions_lock, suppress(OSError):  # a disk that has exited blocks no process
            self._suspensions += 1
            if self._sync_blocker_id is not None:
                self._control.request(do="heal", number=self._sync_blocker_id)
                self._sync_blocker_id = None
            for slow_fault in self._slow_faults if self._suspensions == 1 else ():
                slow_fault.suspend()
        try:
            yield
        finally:
            with self._suspensions_lock, suppress(OSError):
                self._suspensions -= 1
                for slow_fault in () if self._suspensions else self._slow_faults:
                    slow_fault.resume()

    def inject(self, kind: DiskFaultKind, ms: float = 0.0, *, once: bool = False) -> DiskFault:
        """Inject a fault for cutheal itself. With `once`, it affects only one call."""
        disk_fault = DiskFault(self._control, self._node, kind, ms, once=once)
        self._note(disk_fault)
        return disk_fault

    def _change_files(self, operation: str, **arguments: object) -> list[FilePosition]:
        if not self.is_down():
            raise ValueError(f"{self._node} is running; call kill() before you change its files")
        response = self._control.request(do="rot", how=operation, **arguments)
        return msgspec.convert(response["damages"], list[FilePosition])

    def _end_corruptions(self) -> None:
        while self._corruptions:
            self._corruptions.pop().record_end()

    def _record_event(self, description: str) -> None:
        record_instant_fault(description, self._note, facts=FaultFacts(FaultKind.OTHER, nodes=(self._node,)))


def describe_loss(lost: LostPower, *, lists_files: bool = True) -> str:
    """Return a summary such as "3 writes lost (2 in wal, 1 in index)"."""
    if not lost:
        return "nothing was lost, because all data had reached the disk"
    parts = []
    if lost.files:
        writes = pluralize(sum(loss.writes for loss in lost.files.values()), "write")
        in_part = " in part" if any(loss.blocks_kept for loss in lost.files.values()) else ""
        files = _abbreviate([f"{loss.writes} in {path}" for path, loss in lost.files.items()])
        parts.append((f"{writes} lost{in_part}", files))
    if lost.names:
        parts.append((f"{pluralize(len(lost.names), 'directory change')} undone", _list_changes(lost)))
    if lost.attributes:
        parts.append(("new attributes lost", _abbreviate(lost.attributes)))
    return "; ".join(f"{count} ({files})" if lists_files else count for count, files in parts)


def _list_changes(lost: LostPower) -> str:
    """List each kind of change once. The creation of a file that has lost writes does not name it again."""
    created = {("made", path) for path in lost.files}.intersection(lost.names)
    times = Counter(" ".join(change) for change in lost.names if change not in created)
    changes = [change if count == 1 else f"{change} {count} times" for change, count in times.items()]
    if len(created) == len(lost.files) == 1:
        changes.append("made that file")
    elif created:
        changes.append(f"made {len(created)} of those files")
    return _abbreviate(changes)


def _describe_positions(positions: Sequence[FilePosition]) -> str:
    return ", ".join(f"offset {offset} of {path}" for path, offset in positions) or "no position"


def _abbreviate(items: Sequence[str]) -> str:
    listed = ", ".join(items[:LISTED_MAX])
    omitted = len(items) - LISTED_MAX
    return f"{listed} and {omitted} more" if omitted > 0 else listed
