"""`Host`: the network namespace of a node, or of a client that faults should apply to."""

import socket
from collections.abc import Sequence
from contextlib import AbstractContextManager
from itertools import count
from pathlib import Path
from subprocess import CompletedProcess

from cutheal import lazy_types
from cutheal.harness.cluster.nodes.host_sockets import enter_host, place_socket
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import Exit, Launch
from cutheal.harness.programs.argv import check_argv


class Host:
    """A network namespace in a cluster, as `Cluster.host` returns it.

    Example:
        client = cluster.host("client")
        with cluster.partition(["s1", client], ["s2", "s3"]):
            assert client.run(["redis-cli", "-h", "s1", "ping"]).stdout.strip() == "PONG"
            with client.enter():
                requests.get("http://s1:8000/")
    """

    def __init__(
        self,
        name: str,
        hosts: lazy_types.Hosts,
        launcher: Launcher,
        directory: Path,
        node: Node | None = None,
    ) -> None:
        self.name = name
        """The host's name, which the other hosts can resolve."""
        self.address = hosts.address(name)
        """The host's IP address."""
        self._hosts = hosts
        self._launcher = launcher
        self._directory = directory
        self._node = node
        self._run_numbers = count(1)

    def __repr__(self) -> str:
        return f"<host {self.name} {self.address}>"

    def run(self, argv: Sequence[str], *, within_real_s: float = 30.0) -> CompletedProcess[str]:
        """Run a command on the host, and wait for it. The result's `stdout` includes its standard error.

        On a node's host, the command sees the node's simulated disk, and its `private_tmp`.

        Example:
            assert client.run(["redis-cli", "-h", "s1", "ping"]).returncode == 0

        Raises:
            WaitTimeout: The command did not exit within `within_real_s` wall-clock seconds, and was killed.
            ProgramError: `argv` is not a list of arguments.
        """
        __tracebackhide__ = True
        if not isinstance(argv, str):
            argv = [str(argument) for argument in argv]  # Arguments may be paths.
        check_argv(argv)
        log = self._directory / f"{self.name}.run-{next(self._run_numbers)}.log"
        log.unlink(missing_ok=True)  # Another `Host` object for the same namespace may have used this number.
        command, home = self._hosts.command_on(self.name, argv)
        first: tuple[str, ...] = ()
        if home and self._node:
            home, first = self._node.lifecycle.share_files(home)
        launch = Launch(
            name=Path(argv[0]).name,
            log_path=log,
            argv=command,
            namespaces=home,
            mount_setup=first,
            is_service=False,
        )
        process = self._launcher.spawn(launch)
        try:
            end = process.wait(within_real_s)
        finally:
            process.kill()
        return CompletedProcess(argv, _return_code(end), log.read_text(errors="backslashreplace"))

    def enter(self) -> AbstractContextManager[object]:
        """Make this thread connect to other hosts from this one, until the `with` block or the thread ends.

        This moves only Python's own sockets. Start a client that is written in C with `run`. If one connects
        inside this block, a cut that should have affected it raises `FaultNotApplied` when it is healed.
        `node.api` and cutheal's own checks stay outside, where no cut applies.

        Example:
            with client.enter(), cluster.cut(client, "s1"), pytest.raises(requests.Timeout):
                requests.get("http://s1:8000/", timeout=1)
        """
        return enter_host(self._hosts, self.name)

    def address_of(self, name: str) -> str:
        """Return the IP address of another host. A name that is not a host's is returned unchanged.

        Example:
            client.run(["ping", "-c1", client.address_of("s1")])
        """
        return self._hosts.address(name) if name in self._hosts.names else name

    def _move_socket(self, own: socket.socket, to: tuple[str, int]) -> None:
        """Move a socket into this namespace if the address `to` belongs to a host of the cluster."""
        if own.family == socket.AF_INET and self._hosts.name_at(to[0]):
            place_socket(self._hosts, self.name, own)


def _return_code(end: Exit) -> int:
    """Return the exit status or, as `subprocess` does, the negated number of the signal."""
    return end.status if end.status is not None else -(end.signal or 0)
