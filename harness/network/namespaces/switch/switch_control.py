"""The client of the virtual switch: attaches devices, sets rules, and fetches counters and captures."""

import json
import socket
from collections.abc import Iterable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec import Struct, convert, to_builtins
from msgspec.structs import astuple

from cutheal.harness.machine.control_channel import CommandClient
from cutheal.harness.machine.sockets.socket_paths import short_socket_path
from cutheal.harness.network.forwarding.message_log import CapturedMessage
from cutheal.harness.network.namespaces import socket_names
from cutheal.harness.network.namespaces.switch.capture import Capture
from cutheal.harness.network.namespaces.switch.pcapng import write_pcapng
from cutheal.harness.network.namespaces.switch.rules import PacketRule
from cutheal.harness.network.namespaces.switch.watches import Watch, WatchCounts

ATTACHED = b"+"
"""The switch's response when it has accepted a device."""


class RouteCounts(Struct, frozen=True):
    """The numbers of packets from one host to another since the switch started."""

    passed: int
    lost: int


class PacketCounts(Struct, frozen=True):
    """The counters of the switch. Those of a rule start at zero when it becomes active.

    Args:
        pairs: The counters of each (source, target) pair.
        affected: For each active rule, the packets that it has dropped, delayed, duplicated or rejected,
            and the connections that it has reset.
        traffic: For each active rule, the packets that it has matched, except for closing handshakes.
        hosts: The hosts that are attached.
    """

    pairs: dict[tuple[str, str], RouteCounts]
    affected: dict[PacketRule, int]
    traffic: dict[PacketRule, int]
    hosts: tuple[str, ...]


class SwitchControl(CommandClient):
    """Sends commands to a switch. Every method raises OSError if the switch does not respond.

    Example:
        `SwitchControl("127.0.0.1:4711").set_rules([PacketRule("s1", "s2", CutKind.BLACKHOLE)])`
    """

    def set_rules(self, rules: Iterable[PacketRule]) -> PacketCounts:
        """Replace all rules. The new ones are active when this method returns."""
        return self._execute("set_rules", rules=[astuple(rule) for rule in rules])

    def add_watch(self, watch: Watch) -> None:
        """Start to examine the content of packets. The watch is active when this method returns."""
        self.request(do="add_watch", watch=to_builtins(watch))

    def watch_counts(self, watch_id: int) -> WatchCounts:
        """Return what a watch has seen and done so far."""
        return convert(self.request(do="watch_counts", watch_id=watch_id)["counts"], WatchCounts)

    def remove_watch(self, watch_id: int) -> WatchCounts:
        """End a watch, and return what it has seen and done."""
        return convert(self.request(do="remove_watch", watch_id=watch_id)["counts"], WatchCounts)

    def detach(self, host: str) -> None:
        """Close the TUN device of a host, which otherwise keeps its network namespace alive."""
        self._execute("unplug", host=host)

    def power_off(self, host: str) -> None:
        """Drop every packet from and to a host."""
        self._execute("power_off", host=host)

    def drop_sockets(self, host: str) -> None:
        """Make a host without power forget its connections, without a packet to their other ends."""
        self._execute("drop_sockets", host=host)

    def power_on(self, host: str) -> None:
        """Forward the packets of a host again."""
        self._execute("power_on", host=host)

    def make_half_open(self, source: str, target: str) -> None:
        """Drop every packet of the connections that one host has opened to another so far."""
        self._execute("make_half_open", source=source, target=target)

    def reset_half_open(self) -> None:
        """Reset both ends of every connection that `half_open` has silenced."""
        self._execute("reset_half_open")

    def counts(self) -> PacketCounts:
        """Return the counters, which include every packet that was sent before this call."""
        return self._execute("status")

    def capture(self, path: Path) -> int:
        """Write the most recent packets to a pcapng file, and return their number."""
        capture = self._fetch_capture()
        write_pcapng(capture, path)
        return len(capture.packets)

    def messages(self, since_ns: int = 0) -> tuple[CapturedMessage, ...]:
        """Return the messages in the packets that were captured after `since_ns`, oldest first."""
        return self._fetch_capture(since_ns).messages()

    def _fetch_capture(self, since_ns: int = 0) -> Capture:
        with TemporaryDirectory() as directory:
            path = Path(directory, "packets")
            self._execute("dump", path=str(path), since_ns=since_ns)
            return Capture.read(path)

    def _execute(self, command: str, **arguments: object) -> PacketCounts:
        response = self.request(do=command, **arguments)
        pairs = {(source, target): RouteCounts(*counts) for source, target, *counts in response["counts"]}
        rules = convert(response["rules"], list[tuple[PacketRule, int, int]])
        return PacketCounts(
            pairs=pairs,
            affected={rule: affected for rule, affected, _ in rules},
            traffic={rule: traffic for rule, _, traffic in rules},
            hosts=tuple(response["hosts"]),
        )


def attach_device(cluster_directory: Path, host: str, addresses: Sequence[str], tun_fd: int) -> None:
    """Pass a host's TUN device to the switch, which closes any earlier one of that host.

    The caller still has to close its own copy of the descriptor.

    Example:
        `attach_device(directory, "s1", ["127.77.0.1"], make_network(["127.77.0.1"]))`
    """
    with (
        socket.socket(socket.AF_UNIX) as connection,
        short_socket_path(cluster_directory / socket_names.DEVICES) as path,
    ):
        connection.connect(path)
        description = json.dumps({"host": host, "addresses": list(addresses)}).encode()
        socket.send_fds(connection, [description], [tun_fd])
        if connection.recv(1) != ATTACHED:
            raise ConnectionError(f"the switch rejected the TUN device of {host}; its log has the reason")
