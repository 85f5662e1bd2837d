"""The process that runs the virtual switch. It receives commands over TCP, and devices over a Unix socket.

Malformed input on either is rejected, and never ends the process.
"""

import json
import os
import socket
import sys
import traceback
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec import convert, to_builtins
from msgspec.structs import astuple

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.control_channel import CommandServer, listen_unix
from cutheal.harness.machine.event_loop import READ, EventLoop
from cutheal.harness.network.namespaces import socket_names
from cutheal.harness.network.namespaces.switch.capture import dump
from cutheal.harness.network.namespaces.switch.route_table import TunDevice
from cutheal.harness.network.namespaces.switch.rules import PacketRule
from cutheal.harness.network.namespaces.switch.switch import Switch
from cutheal.harness.network.namespaces.switch.switch_control import ATTACHED
from cutheal.harness.network.namespaces.switch.watches import Watch, WatchCounts

_MESSAGE_BYTES_MAX = 4096

_HOST_COMMANDS = {
    "unplug": Switch.detach,
    "power_off": Switch.power_off,
    "drop_sockets": Switch.drop_sockets,
    "power_on": Switch.power_on,
}


def main(argv: Sequence[str]) -> int:
    """Serve until the process is killed.

    Args:
        argv: The address of the control port, the cluster's directory, the seed, the factor of time
            dilation, and the name of the test host.
    """
    control_address, directory, seed, speed, test_host = argv
    loop = EventLoop()
    switch = Switch(loop, seed, float(speed), test_host, Path(directory, socket_names.RESCANS))
    server = SwitchServer(loop, switch)
    listen_unix(loop, Path(directory, socket_names.DEVICES), server.accept_devices)
    CommandServer(loop, socket_address(control_address), server.execute)
    loop.run()
    return 0


class SwitchServer:
    """Decodes what `switch_control.py` sends, and calls the switch."""

    def __init__(self, loop: EventLoop, switch: Switch) -> None:
        self._loop = loop
        self._switch = switch

    def execute(self, command: Mapping[str, Any]) -> dict[str, object]:
        """Execute a command, and return the counters. `SwitchControl` documents the commands."""
        switch = self._switch
        switch.drain()  # a command must not apply to packets that were sent before it
        if "watch" in command or "watch_id" in command:
            return {"counts": to_builtins(self._execute_for_watch(command))}
        match command["do"]:
            case "set_rules":
                switch.set_rules(convert(command["rules"], list[PacketRule]))
            case name if name in _HOST_COMMANDS:
                _HOST_COMMANDS[name](switch, command["host"])
            case "make_half_open":
                switch.table.routes[command["source"], command["target"]].make_half_open(None)
            case "reset_half_open":
                switch.reset_half_open()
            case "dump":
                addresses = {host: device.addresses for host, device in switch.table.devices.items()}
                dump(switch.captured, Path(command["path"]), addresses, command["since_ns"])
            case "status":
                pass
            case unknown:
                raise ValueError(f"the switch has no command {unknown!r}")
        return self._counters()

    def _execute_for_watch(self, command: Mapping[str, Any]) -> WatchCounts:
        inspector = self._switch.inspector
        if command["do"] == "add_watch":
            inspector.add(convert(command["watch"], Watch))
            return WatchCounts()
        active = inspector.watches[command["watch_id"]]
        if command["do"] == "remove_watch":
            self._switch.remove_watch(active.watch.id)
        return active.counts

    def accept_devices(self, connection: socket.socket) -> None:
        """Attach the devices that arrive on a connection."""
        self._loop.watch(connection, READ, lambda _: self._receive_device(connection))

    def _receive_device(self, connection: socket.socket) -> None:
        """Receive a file descriptor together with `{"host": "s1", "addresses": ["127.77.0.1"]}`."""
        fds: list[int] = []
        try:
            message, fds, _, _ = socket.recv_fds(connection, _MESSAGE_BYTES_MAX, 1)
            if message:
                description = json.loads(message)
                self._switch.attach(TunDevice(description["host"], description["addresses"], fds[0]))
                fds = []  # the switch owns it now
                connection.sendall(ATTACHED)
                return
        except ValueError, KeyError, TypeError, IndexError, OSError:
            traceback.print_exc(file=sys.stderr)
        for fd in fds:
            os.close(fd)
        self._loop.drop(connection)

    def _counters(self) -> dict[str, object]:
        routes = self._switch.table.routes.values()
        rules = self._switch.active_rules.values()
        return {
            "counts": [[route.source, route.target, route.passed, route.lost] for route in routes],
            "rules": [[astuple(active.rule), active.affected, active.traffic] for active in rules],
            "hosts": list(self._switch.table.devices),
        }


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
