"""The two threads of an interceptor: one runs the proxy, and the other has the filter and starts processes.

A filter binds only the thread that installs it, and that thread's descendants. The rest of this process is
therefore not filtered, and it has the listener without any passing of descriptors. The second thread stays
alive, because a child's PR_SET_PDEATHSIG refers to the thread that started it.
"""

import errno
import io
import os
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from queue import SimpleQueue
from threading import Thread
from typing import Any, TypeVar

from cutheal.harness.machine.event_loop import READ, EventLoop
from cutheal.harness.machine.kernel import linux, seccomp
from cutheal.harness.machine.processes import process_tree
from cutheal.harness.sweep.interception.destinations import ServerPolicy
from cutheal.harness.sweep.interception.errors import InterceptionUnavailable
from cutheal.harness.sweep.interception.keeper import keep_daemons_working
from cutheal.harness.sweep.interception.proxy import Proxy

T = TypeVar("T")

_FILTER_ADVICE = {
    errno.EBUSY: "this process already runs under a seccomp listener, such as another sweep or WSL 2's",
    errno.EINVAL: "this kernel has no seccomp user notification, which needs Linux 5.14 or later",
    errno.EPERM: "the sandbox of this process forbids seccomp filters",
}


class Supervisor:
    """Runs a proxy, and starts processes whose connections go through it.

    Raises:
        InterceptionUnavailable: The filter cannot be installed.
    """

    def __init__(self, policy: ServerPolicy, *, keeps_previews: bool, late_reply_s: float) -> None:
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
        self._doorbell = io.FileIO(os.eventfd(0))
        self._loop.watch(self._listener, READ, lambda _events: self.proxy.answer_next_call(listener))
        self._loop.watch(self._doorbell, READ, self._run_jobs)
        self._thread = Thread(target=self._loop.run, name="cutheal-sweep-proxy", daemon=True)
        self._thread.start()

    def start(
        self, command: Sequence[str], env: Mapping[str, str] | None, popen_options: dict[str, Any]
    ) -> subprocess.Popen[Any]:
        """Start a process under the filter."""
        environment = {**(os.environ if env is None else env), **self.proxy.environment}

        def launch() -> subprocess.Popen[Any]:
            self._processes = [process for process in self._processes if process.returncode is None]
            self._processes.append(subprocess.Popen(command, env=environment, **popen_options))
            return self._processes[-1]

        return self._launcher.submit(launch).result()

    def call(self, function: Callable[[], T]) -> T:
        """Run a function in the proxy's thread, and return its result."""
        future: Future[T] = Future()

        def job() -> None:
            try:
                future.set_result(function())
            except Exception as error:  # noqa: BLE001 - it is raised in the calling thread
                future.set_exception(error)

        self.post(job)
        return future.result()

    def post(self, job: Callable[[], None]) -> None:
        """Run a function in the proxy's thread, without waiting for it."""
        self._jobs.put(job)
        os.eventfd_write(self._doorbell.fileno(), 1)

    def close(self) -> None:
        """Kill the processes and their descendants, and stop the threads."""
        self._launcher.submit(self._kill_processes).result()
        self.call(self._loop.stop)
        self._thread.join()
        self._doorbell.close()
        self._release()
        with self._listener:
            keep_daemons_working(self._listener.fileno())

    def _install_filter(self) -> int:
        seccomp.give_up_new_privileges()
        return seccomp.install_filter(self.proxy.rules, defers_signals=True)

    def _run_jobs(self, _events: int) -> None:
        os.eventfd_read(self._doorbell.fileno())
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
