"""The thread that polls the source of the member list while the node runs (R16)."""

import threading
from collections.abc import Callable
from contextlib import ExitStack, closing

import msgspec

from cutheal.nodecore.runtime.cluster_conf import LookupFailed, MemberList
from cutheal.nodecore.runtime.inbox import Inbox
from cutheal.nodecore.runtime.logfmt import LogWriter
from cutheal.nodecore.runtime.member_lookup import LookupKind, MemberLookup

FAILURES_UNTIL_UNHEALTHY = 12
"""Nacos' limit for its address server. At the default poll interval, this is one minute of failures."""


class LookupState(msgspec.Struct, frozen=True):
    """The source of the member list and its health, as `GET /nacos/v1/core/cluster/lookup` returns them."""

    kind: LookupKind = msgspec.field(name="type")
    location: str = msgspec.field(name="place")
    """The path or URL. It is empty for a fixed list."""
    healthy: bool
    failures: int
    """The number of consecutive failed polls."""
    problem: str
    """Why the last poll failed. It is empty if the poll succeeded."""


class LookupPoller:
    """Polls a `MemberLookup` and reports changes. A fixed list needs no polling, and gets no thread.

    While the source fails, the node keeps the last valid list. Each distinct error is logged once.

    Args:
        lookup: The source to poll.
        members: The list that the node started with.
        own_address: This node's advertised address.
        log: The node's log.
        on_change: Called from the polling thread with each new valid list.
    """

    def __init__(
        self,
        lookup: MemberLookup,
        members: MemberList,
        own_address: str,
        log: LogWriter,
        on_change: Callable[[MemberList], None],
    ) -> None:
        self._lookup = lookup
        self._members = members
        self._own_address = own_address
        self._log = log
        self._on_change = on_change
        self._failures = 0
        self._last_error: str | None = None
        self._previous_text: str | None = None
        self._is_stopping = False
        self._cleanup = ExitStack()

    def state(self) -> LookupState:
        """Return the source and its health. Any thread may call this."""
        return LookupState(
            kind=self._lookup.kind,
            location=self._lookup.location,
            healthy=self._failures < FAILURES_UNTIL_UNHEALTHY,
            failures=self._failures,
            problem=self._last_error or "",
        )

    def start(self) -> None:
        """Start polling."""
        self._warn_if_unlisted()
        interval_s = self._lookup.poll_interval_s
        if interval_s is None:
            return
        stop_signal = self._cleanup.enter_context(closing(Inbox[None]()))
        thread = threading.Thread(
            target=self._run, args=(stop_signal, interval_s), name="lookup", daemon=True
        )
        thread.start()
        self._cleanup.callback(thread.join)
        self._cleanup.callback(stop_signal.wake)

    def stop(self) -> None:
        """Abort the poll in progress and wait for the thread to exit."""
        self._is_stopping = True
        self._lookup.abort()
        self._cleanup.close()

    def poll(self) -> None:
        """Fetch the list once, and call `on_change` if it differs from the last valid one."""
        try:
            text = self._lookup.fetch()
            if self._may_be_partly_written(text):
                return
            members = self._lookup.parse(text)
        except LookupFailed as error:
            if not self._is_stopping:
                self._record_failure(str(error))
            return
        self._record_success()
        if members != self._members:
            self._members = members
            self._warn_if_unlisted()
            self._on_change(members)

    def _run(self, stop_signal: Inbox[None], interval_s: float) -> None:
        while not stop_signal.wait(interval_s):
            self.poll()

    def _may_be_partly_written(self, text: str) -> bool:
        """Debounce a file: its content counts only after two consecutive polls have read the same text."""
        has_changed = text != self._previous_text
        self._previous_text = text
        return self._lookup.kind is LookupKind.FILE and has_changed

    def _record_failure(self, error: str) -> None:
        self._failures += 1
        if error != self._last_error:
            self._last_error = error
            self._log.write("warning", "lookup_failed", why=error, kept=",".join(self._members.addresses))
        if self._failures == FAILURES_UNTIL_UNHEALTHY:
            location = self._lookup.location
            self._log.write("warning", "lookup_unhealthy", place=location, failures=self._failures)

    def _record_success(self) -> None:
        if self._failures:
            self._log.write("info", "lookup_recovered", place=self._lookup.location, failures=self._failures)
        self._failures = 0
        self._last_error = None

    def _warn_if_unlisted(self) -> None:
        # Nacos only warns too. The node adds itself to its own list, but the other members do not know it.
        addresses = self._members.addresses
        if self._own_address not in addresses:
            self._log.write("warning", "not_listed", own=self._own_address, members=",".join(addresses))
