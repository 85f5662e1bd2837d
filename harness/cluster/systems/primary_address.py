"""One host and port that follow the leader of a system, a little late, as a DNS name or a Service does."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from cutheal.execution.clock import monotonic
from cutheal.harness.network.forwarding.forwarded_primary import Primary
from cutheal.harness.network.interface import Forwarder
from cutheal.harness.programs.distributed import HostPort

DELAY_REAL_S = 1.5
"""This is long enough for a pool to reconnect to the old leader, which an instant move would hide."""

SURVEY_INTERVAL_REAL_S = 0.5

THREAD_NAME = "cutheal-primary-address"


class PrimaryAddress:
    """The primary address of one system. It surveys the nodes only once some client may know it.

    Args:
        forwarder: What relays clients to the nodes.
        for_test: The address in the test's own namespace.
        name: The host that nodes and client hosts use: a name in namespace mode, and else the IP address.
        find_leader: Returns the node that it should lead to, given the current one.
    """

    def __init__(
        self,
        forwarder: Forwarder,
        for_test: HostPort,
        name: str,
        find_leader: Callable[[str | None], str | None],
    ) -> None:
        self.for_test = for_test
        self.for_hosts = HostPort(name, for_test.port)
        self.delay_real_s = DELAY_REAL_S
        self.find_leader = find_leader
        self.target: str | None = None
        """The node to which new connections go."""
        self.moved_at = 0.0
        """The CLOCK_MONOTONIC time just before its last move."""
        self.problem: Exception | None = None
        """Why the last survey or move has failed, if it has."""
        self._forwarder = forwarder
        self._goal: str | None = None
        self._aimed_at = 0.0
        self._is_held = False
        self._is_pinned = False
        self._is_closed = False
        self._changed = threading.Condition()
        self._threads = [
            threading.Thread(target=run, name=THREAD_NAME, daemon=True)
            for run in (self._survey, self._follow)
        ]

    @property
    def is_in_use(self) -> bool:
        """Whether a client may know it."""
        return self._threads[0].ident is not None

    @property
    def has_arrived(self) -> bool:
        """Whether it leads to the last leader that was seen, or no client cares."""
        return self.target == self._goal or not self.is_in_use

    def begin_use(self) -> None:
        """Make it work from now on. It starts at the current leader."""
        with self._changed:
            if self.is_in_use or self._is_closed:
                return
            self._goal = self.find_leader(self._goal) or self._goal
            self._move()
            for thread in self._threads:
                thread.start()

    def aim(self, leader: str, *, at_once: bool = False) -> None:
        """Move to a node after the delay, unless that is under way."""
        with self._changed:
            if leader != self._goal:
                self._goal, self._aimed_at = leader, monotonic()
                self._changed.notify_all()
            if at_once and self.is_in_use:
                self._move()

    @contextmanager
    def held(self) -> Iterator[None]:
        """Ignore the surveys during a block, which itself says from when the delay counts."""
        self._is_held = True
        try:
            yield
        finally:
            self._is_held = False

    @contextmanager
    def pinned(self) -> Iterator[None]:
        """Stay at the current node during a block, even if the delay passes."""
        self._is_pinned = True
        try:
            yield
        finally:
            with self._changed:
                self._is_pinned = False
                self._changed.notify_all()

    def close(self) -> None:
        """Stop following the leader. This returns when no query of a node is in progress."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
        for thread in self._threads if self.is_in_use else ():
            thread.join()

    def _survey(self) -> None:
        """This has its own thread, because a node that does not respond must not delay a move."""
        while True:
            with self._changed:
                if self._changed.wait_for(lambda: self._is_closed, SURVEY_INTERVAL_REAL_S):
                    return
            began = monotonic()
            with self._noting_problems():
                leader = None if self._is_held else self.find_leader(self._goal)
                with self._changed:
                    if leader and not self._is_held and began > self._aimed_at:
                        self.aim(leader)

    def _follow(self) -> None:
        with self._changed:
            while not self._is_closed:
                left_real_s = self._aimed_at + self.delay_real_s - monotonic()
                if left_real_s <= 0 and not self._is_pinned:
                    with self._noting_problems():
                        self._move()
                # The test may change the delay at any time.
                self._changed.wait(
                    left_real_s if 0 < left_real_s < SURVEY_INTERVAL_REAL_S else SURVEY_INTERVAL_REAL_S
                )

    def _move(self) -> None:
        if self._goal is not None and self._goal != self.target:
            self.moved_at = monotonic()
            self._forwarder.move_primary(*self.for_test, Primary(self.for_hosts.host, self._goal))
            self.target = self._goal

    @contextmanager
    def _noting_problems(self) -> Iterator[None]:
        try:
            yield
        except Exception as problem:  # noqa: BLE001 - it is tried again, and a wait for the address shows it
            self.problem = problem
