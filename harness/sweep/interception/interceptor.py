"""The supervising process's two threads: one runs the proxy, and one has the filter and starts processes.

A filter binds only the thread that installs it, and that thread's descendants. The rest of this process is
therefore not filtered, and it has the listener without any passing of descriptors. The second thread stays
alive, because a child's PR_SET_PDEATHSIG refers to the thread that started it.
"""

import errno
import io
import os
import signal
import subprocess
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from queue import SimpleQueue
from threading import Thread
from typing import Any, Self

from cutheal.harness.machine.event_loop import READ, EventLoop
from cutheal.harness.machine.kernel import linux, seccomp
from cutheal.harness.machine.processes import process_tree
from cutheal.harness.sweep.interception.connection import ProxiedConnection
from cutheal.harness.sweep.interception.destinations import ServerPolicy
from cutheal.harness.sweep.interception.errors import InterceptionUnavailable
from cutheal.harness.sweep.interception.keeper import keep_daemons_working
from cutheal.harness.sweep.interception.proxy import Proxy
from cutheal.harness.sweep.interception.records import (
    BlockedWait,
    ConnectChooser,
    ConnectionRecord,
    FaultChooser,
    Request,
    ServerRecord,
    Stack,
)
from cutheal.harness.sweep.interception.waits import blocked_wait

_FILTER_ADVICE = {
    errno.EBUSY: "this process already runs under a seccomp listener, such as another sweep or WSL 2's",
    errno.EINVAL: "this kernel has no seccomp user notification, which needs Linux 5.14 or later",
    errno.EPERM: "the sandbox of this process forbids seccomp filters",
}


class Interceptor:
    """Starts processes whose TCP and Unix connections go through a proxy, which records and faults requests.

    Its methods may be called from any thread, but not from a fault chooser.

    Args:
        other_servers: Servers that may be faulted although they are on other machines. See `ServerPolicy`.
        keeps_previews: Whether to record the start of each request, without credentials.
        late_reply_s: How long `LATE_REPLY` holds a reply if the client sends nothing.

    Raises:
        ValueError: A server's name is malformed, or cannot be resolved.
        InterceptionUnavailable: The filter cannot be installed.

    Example:
        with Interceptor() as interceptor:
            interceptor.arm(lambda request: SweepFault.LOSE_REPLY if request.label == "INCR" else None)
            interceptor.start(["redis-cli", "incr", "visits"]).wait()
            requests = interceptor.take_requests()
    """

    def __init__(
        self, other_servers: Sequence[str] = (), *, keeps_previews: bool = False, late_reply_s: float = 2.0
    ) -> None:
        policy = ServerPolicy(other_servers)
        linux.raise_open_file_limit()
        self._loop = EventLoop()
        self.proxy = Proxy(self._loop, policy, keeps_previews=keeps_previews, late_reply_s=late_reply_s)
        self._processes: list[subprocess.Popen[Any]] = []
        self._jobs: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self._launcher = ThreadPoolExecutor(1, "cutheal-sweep-launcher")
        try:
            self._listener = io.FileIO(self._launcher.submit(self._install_filter).result())
        except OSError as error:
            self._release()
            cause = _FILTER_ADVICE.get(error.errno or 0, error.strerror)
            raise InterceptionUnavailable(f"cannot intercept connections: {cause}") from None
        listener = self._listener.fileno()
        seccomp.prefer_same_cpu(listener)
        self._doorbell = io.FileIO(os.eventfd(0))  # type: ignore[attr-defined, unused-ignore]
        self._loop.watch(self._listener, READ, lambda _events: self.proxy.answer_next_call(listener))
        self._loop.watch(self._doorbell, READ, self._run_jobs)
        self._thread = Thread(target=self._loop.run, name="cutheal-sweep-proxy", daemon=True)
        self._thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        """Kill the processes and their descendants, except daemons, and reset all connections."""
        self._launcher.submit(self._kill_processes).result()
        self._call(self._loop.stop)
        self._thread.join()
        self._doorbell.close()
        self._release()
        with self._listener:
            keep_daemons_working(self._listener.fileno())

    def start(
        self, command: Sequence[str], *, env: Mapping[str, str] | None = None, **popen_options: Any
    ) -> subprocess.Popen[Any]:
        """Start a process under the filter. The options are those of `subprocess.Popen`."""
        environment = {**(os.environ if env is None else env), **self.proxy.environment}

        def launch() -> subprocess.Popen[Any]:
            self._processes = [process for process in self._processes if process.returncode is None]
            self._processes.append(subprocess.Popen(command, env=environment, **popen_options))
            return self._processes[-1]

        return self._launcher.submit(launch).result()

    def arm(self, chooser: FaultChooser | None, connect_chooser: ConnectChooser | None = None) -> None:
        """Hold each later request until `chooser` has returned its fault, and likewise each connect()."""

        def set_choosers() -> None:
            self.proxy.drain()
            self.proxy.state.chooser, self.proxy.state.connect_chooser = chooser, connect_chooser

        self._call(set_choosers)

    def disarm(self) -> None:
        """Start no more faults. A connection that is half-open stays so."""
        self.arm(None)

    def take_requests(self) -> list[Request]:
        """Return the requests since the last call, in the order in which they began."""

        def take() -> list[Request]:
            self.proxy.drain()
            requests, self.proxy.state.requests = self.proxy.state.requests, []
            return requests

        return self._call(take)

    def stack(self, stack_id: int) -> Stack:
        """Return a stack that `hooks.capture_stack` had captured before the last `take_requests`."""
        return self.proxy.state.journal.stacks.get(stack_id, ())

    def servers(self) -> list[ServerRecord]:
        """Return every server that was connected to, including those that cannot be faulted."""
        return self._call(lambda: list(map(replace, self.proxy.redirector.servers.values())))

    def open_connections(self) -> list[ConnectionRecord]:
        """Return the connections that no side has closed."""

        def find() -> list[ConnectionRecord]:
            self.proxy.drain()
            return [
                connection.record for connection in self.proxy.connections.values() if connection.is_usable
            ]

        return self._call(find)

    def close_connection(self, connection_id: int, *, reset: bool = False) -> None:
        """Close a connection with a FIN, as a server closes an idle one, or with a reset, if it is open."""

        def close() -> None:
            connection = self._connection(connection_id)
            if connection is not None and reset:
                connection.reset_client()
            elif connection is not None:
                connection.close_like_idle_server()

        self._call(close)

    def reset_soon(self, connection_ids: Collection[int]) -> None:
        """Reset the connections that are still open, without waiting for that. A chooser may call this."""

        def reset() -> None:
            for connection in filter(None, map(self._connection, connection_ids)):
                connection.reset_client()

        self._post(reset)

    def blocked_wait(self, request: Request) -> BlockedWait | None:
        """Return how the client waits on the connection of a request, or None if it is not waiting."""
        connection = self._call(lambda: self._connection(request.connection.id))
        if connection is None:
            return None
        return blocked_wait(
            connection.sends.pid, connection.redirection.inode, connection.redirection.options
        )

    def _connection(self, connection_id: int) -> ProxiedConnection | None:
        connections = self.proxy.connections.values()
        return next((connection for connection in connections if connection.record.id == connection_id), None)

    def _call[T](self, function: Callable[[], T]) -> T:
        """Run a function in the proxy's thread, and return its result."""
        future: Future[T] = Future()

        def job() -> None:
            try:
                future.set_result(function())
            except Exception as error:  # noqa: BLE001 - it is raised in the calling thread
                future.set_exception(error)

        self._post(job)
        return future.result()

    def _post(self, job: Callable[[], None]) -> None:
        """Run a function in the proxy's thread, without waiting for it."""
        self._jobs.put(job)
        os.eventfd_write(self._doorbell.fileno(), 1)  # type: ignore[attr-defined, unused-ignore]

    def _install_filter(self) -> int:
        seccomp.give_up_new_privileges()
        return seccomp.install_filter(self.proxy.rules, defers_signals=True)

    def _run_jobs(self, _events: int) -> None:
        os.eventfd_read(self._doorbell.fileno())  # type: ignore[attr-defined, unused-ignore]
        while not self._jobs.empty():
            self._jobs.get()()

    def _kill_processes(self) -> None:
        running = [process for process in self._processes if process.poll() is None]
        process_tree.send(signal.SIGKILL, linux.with_descendants([process.pid for process in running]))
        for process in running:
            process.wait()

    def _release(self) -> None:
        self._launcher.shutdown()
        self.proxy.close()
        self._loop.close()
