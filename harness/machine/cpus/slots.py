"""A counting semaphore, built on flock, that limits how many nodes and agents all workers run at once.

One slot is one process. The CPU cost of a cluster is proportional to 1 / time_scale, and on an overloaded
machine scheduling noise makes live instances expire.

The kernel frees the slots of a worker as soon as it dies. Deadlock is impossible: only the waiter that holds
the turnstile lock collects slots, and a worker that already has slots never waits for more.
"""

import fcntl
import os
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.outcomes.errors import CuthealError

WAIT_TIMEOUT_REAL_S = 600.0
"""A wait this long means that the holder of the slots hangs."""

_POLL_REAL_S = 0.005

TURNSTILE = "turnstile"
"""The name of the lock file that allows one waiter at a time to collect slots."""

FIRST_NOTICE_REAL_S = 1.0
"""A wait is reported after this long, and again whenever its duration has doubled."""

_PROCESSES_PER_CLUSTER = 6
_CLUSTERS_PER_CORE_AT_MIN = 0.5
_CLUSTERS_PER_CORE_AT_DEFAULT = 2.0
_SCALE_MIN, _SCALE_DEFAULT = 0.02, 0.05
_LOAD_MAX = 0.75


class NoFreeSlots(CuthealError):
    """A cluster cannot grow, because other clusters use the machine's capacity.

    A growing cluster does not wait for slots, because two such clusters could deadlock. Reserve its final
    size when you create it instead.

    Example:
        cluster = cluster_factory(nodes=3, grow_to=5)
    """


def capacity_for(cores: int, time_scale: float) -> int:
    """Return how many node and agent processes may run at once. There is always room for one cluster.

    The limit comes from measurements with clusters of 3 nodes and 3 agents on 2 cores:

    - Noise: at time_scale 0.02, one cluster never marked a live instance unhealthy, but two did (0.5 per
    core). At 0.05, four never did (2 per core). Other scales follow the same line, because the tolerable
    scheduling delay grows with the scale.
    - Load: a cluster costs 0.57 cores at 0.02 and 0.27 at 0.05, which is 0.07 + 0.01 / time_scale. Clusters
    may use at most three quarters of each core.
    """
    slope = (_CLUSTERS_PER_CORE_AT_DEFAULT - _CLUSTERS_PER_CORE_AT_MIN) / (_SCALE_DEFAULT - _SCALE_MIN)
    noise_limit = _CLUSTERS_PER_CORE_AT_MIN + slope * (time_scale - _SCALE_MIN)
    load_limit = _LOAD_MAX / (0.07 + 0.01 / time_scale)
    processes = round(cores * min(noise_limit, load_limit) * _PROCESSES_PER_CLUSTER)
    return max(_PROCESSES_PER_CLUSTER, processes)


class Slots:
    """A pool of `capacity` slots that is shared by all processes which use the same directory.

    Example:
        with slots.take(3, owner="test_failover"):
            start_three_nodes()
    """

    def __init__(self, directory: Path, capacity: int) -> None:
        if capacity < 1:
            raise ValueError(f"a pool needs at least one slot, not {capacity}")
        self.directory = directory
        self.capacity = capacity
        self._claims: set[_Claim] = set()
        self._lock = threading.Lock()

    @contextmanager
    def take(
        self,
        weight: int,
        *,
        owner: str,
        on_wait: Callable[[str], object] | None = None,
        within_real_s: float = WAIT_TIMEOUT_REAL_S,
    ) -> Iterator[int]:
        """Hold `weight` slots, or the whole pool if that is smaller, and yield how many were acquired.

        If this process already holds slots, it takes only those that are free and does not wait, because
        waiting while holding could deadlock two workers.

        Args:
            weight: The number of slots.
            owner: The name of the caller, which other waiters see.
            on_wait: Receives a progress message after 1 s of waiting, and whenever the wait has doubled.
            within_real_s: The timeout in wall-clock seconds.

        Raises:
            WaitTimeout: The slots did not become free in time.
        """
        claim = _Claim(self.directory, min(weight, self.capacity), owner)
        try:
            claim.open(self.capacity)  # This is inside `try`, because it is slow enough to be interrupted.
            with self._lock:
                holds_already = any(other.count for other in self._claims)
                self._claims.add(claim)
            if holds_already:
                claim.take_free_slots()
            else:
                self._wait(claim, on_wait, within_real_s)
            yield claim.count
        finally:
            claim.release()
            with self._lock:
                self._claims.discard(claim)

    @property
    def all_ours(self) -> bool:
        """Whether this process holds the whole pool, in which case overloading it affects no other worker."""
        return sum(claim.count for claim in self._claims) == self.capacity

    @property
    def has_waiters(self) -> bool:
        """Whether any caller is currently waiting for slots."""
        turnstile = _open(self.directory / TURNSTILE)
        try:
            return not _try_lock(turnstile)
        finally:
            _close(turnstile)

    def _wait(self, claim: _Claim, on_wait: Callable[[str], object] | None, within_real_s: float) -> None:
        started_at, next_notice_real_s = monotonic(), FIRST_NOTICE_REAL_S

        def notify() -> None:
            nonlocal next_notice_real_s
            waited = monotonic() - started_at
            if on_wait is not None and waited >= next_notice_real_s:
                next_notice_real_s = 2 * waited
                on_wait(f"waited {waited:.0f} s for slots, and has {claim.describe()}")

        wait_for(
            f"{claim.wanted} of {self.capacity} slots for {claim.owner}",
            claim.try_to_complete,
            bool,
            within_real_s,
            poll_real_s=_POLL_REAL_S,
            describe=lambda _: claim.describe(),
            interrupt=notify,
        )


class ExtraSlots:
    """The slots that a cluster holds beyond its initial ones, as it grows and shrinks."""

    def __init__(self, slots: Slots, *, nodes: int, per_node: int, owner: str) -> None:
        self._slots = slots
        self._nodes = nodes
        self._per_node = per_node
        self._owner = owner
        self._extra: list[ExitStack] = []

    def fit(self, nodes: int, *, may_overload: bool = False) -> None:
        """Acquire or release slots to fit exactly this many nodes, but never fewer than the initial number.

        Raises:
            NoFreeSlots: Other clusters hold the slots. With `may_overload`, the free ones are enough.
        """
        while self._nodes + len(self._extra) < nodes:
            self._extra.append(self._take_for_one_node(nodes, may_overload=may_overload))
        while self._extra and self._nodes + len(self._extra) > nodes:
            self._extra.pop().close()

    def close(self) -> None:
        """Release all extra slots."""
        self.fit(0)

    def _take_for_one_node(self, nodes: int, *, may_overload: bool) -> ExitStack:
        with ExitStack() as stack:
            got = stack.enter_context(self._slots.take(self._per_node, owner=self._owner))
            if got < self._per_node and not (may_overload or self._slots.all_ours):
                raise NoFreeSlots(
                    f"no free slots for node number {nodes} of this cluster: this machine runs "
                    f"{self._slots.capacity} processes at once, and other clusters use them; "
                    f"reserve the slots when you create the cluster, with grow_to={nodes}"
                )
            return stack.pop_all()


class _Claim:
    """The slots of one call to `take`. Each slot is a locked file that contains the name of its holder."""

    def __init__(self, directory: Path, wanted: int, owner: str) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.wanted = wanted
        self.owner = owner
        self._turnstile = _open(directory / TURNSTILE)
        self._directory = directory
        self._unheld: list[int] = []
        self._held: list[int] = []

    def open(self, capacity: int) -> None:
        """Open the file of every slot. If this is interrupted, `release` closes those already opened."""
        paths = [self._directory / f"slot-{index}" for index in range(capacity)]
        self._unheld.extend(map(_open, paths))

    @property
    def count(self) -> int:
        """The number of slots held."""
        return len(self._held)

    def try_to_complete(self) -> bool:
        """Take free slots if the turnstile is available, and return whether the claim is complete."""
        if _try_lock(self._turnstile):  # This also succeeds if we hold it from an earlier attempt.
            self.take_free_slots()
        if self.count < self.wanted:
            return False
        fcntl.flock(self._turnstile, fcntl.LOCK_UN)
        return True

    def take_free_slots(self) -> None:
        """Lock free slots, up to the wanted number."""
        for descriptor in list(self._unheld):
            if self.count < self.wanted and _try_lock(descriptor):
                self._unheld.remove(descriptor)
                self._held.append(descriptor)
                os.ftruncate(descriptor, 0)
                os.pwrite(descriptor, f"{self.owner} (pid {os.getpid()})".encode(), 0)

    def describe(self) -> str:
        """Describe how many slots this claim has, and in further lines which callers hold the others."""
        holders = Counter(_last_holder(descriptor) for descriptor in self._unheld)
        held = "".join(f"\n  {holder}: {count}" for holder, count in sorted(holders.items()))
        return f"{self.count} of {self.wanted}\nthe others were last taken by:{held}"

    def release(self) -> None:
        """Unlock and close all files."""
        for descriptor in (self._turnstile, *self._unheld, *self._held):
            _close(descriptor)


_open = partial(os.open, flags=os.O_RDWR | os.O_CREAT, mode=0o644)
"""Not a Python function, because Ctrl-C could then arrive between opening and storing the descriptor."""


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _close(descriptor: int) -> None:
    """Unlock explicitly, because a child that was forked meanwhile would keep the lock after close()."""
    fcntl.flock(descriptor, fcntl.LOCK_UN)
    os.close(descriptor)


def _last_holder(descriptor: int) -> str:
    return os.pread(descriptor, 256, 0).decode(errors="replace") or "nobody yet"
