"""The entry point of the link proxy: `python -m cutheal.harness.link.proxy.main CONTROL_FD DIRECTORY`.

The process exits when the control socket is closed, so it cannot outlive the test process. On its way out
it removes DIRECTORY, which holds its Unix sockets.
"""

import argparse
import os
import shutil
import sys
from collections.abc import Sequence
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import assert_never

from cutheal.harness.link.proxy import commands
from cutheal.harness.link.proxy.proxied_link import ProxiedLink
from cutheal.harness.machine.event_loop import READ, EventLoop
from cutheal.harness.machine.kernel.linux import raise_open_file_limit
from cutheal.harness.machine.sockets.allowed_users import Admission, launchers_of, parse_users
from cutheal.harness.machine.sockets.gate import Gate
from cutheal.harness.network.forwarding.packet_drop import why_unavailable


class LinkProxy:
    """Executes commands on the links of one test process."""

    def __init__(self, loop: EventLoop, control: Connection, why_no_packet_drop: str | None) -> None:
        self._loop = loop
        self._control = control
        self._why_no_packet_drop = why_no_packet_drop
        self._links: dict[int, ProxiedLink] = {}
        loop.watch(control, READ, self._serve_command)

    def _serve_command(self, _events: int) -> None:
        try:
            number, command = self._control.recv()
            self._control.send((number, self._result_of(command)))
        except EOFError, OSError:
            self._loop.stop()

    def _result_of(self, command: commands.Command) -> object:
        try:
            return self._execute(command)
        except Exception as error:  # noqa: BLE001 - the test process raises it
            return error

    def _execute(self, command: commands.Command) -> object:
        if isinstance(command, commands.DescribeLimits):
            return self._why_no_packet_drop
        if isinstance(command, commands.Listen):
            if command.link not in self._links:
                can_drop = self._why_no_packet_drop is None
                self._links[command.link] = ProxiedLink(self._loop, command.server, can_drop_packets=can_drop)
            return self._links[command.link].listen(command.address)
        return self._execute_on(self._links[command.link], command)

    def _execute_on(self, link: ProxiedLink, command: commands.LinkCommand) -> object:
        match command:
            case commands.CloseLink():
                self._links.pop(command.link).close()
            case commands.CountPendingConnects():
                return link.count_pending_connects()
            case commands.AddRule():
                link.add_rule(command.rule_id, command.rule)
            case commands.MeasureRule():
                return link.measure_rule(command.rule_id)
            case commands.RemoveRule():
                return link.remove_rule(command.rule_id)
            case commands.ForgetRules():
                link.forget_rules(command.rule_ids)
            case commands.ReadTranscript():
                return link.messages_since(command.since_ns)
            case _:
                assert_never(command)
        return None


def main(argv: Sequence[str]) -> int:
    """Serve until the control socket is closed."""
    parser = argparse.ArgumentParser(description="The proxy behind cutheal's link fixture.")
    parser.add_argument("control_fd", type=int)
    parser.add_argument("directory")
    parser.add_argument(
        "--no-packet-drop", action="store_true", help="behave as on a system without IP_MINTTL"
    )
    parser.add_argument("--allow-users", type=parse_users, default=(), help="further users who may connect")
    arguments = parser.parse_args(argv)
    launchers = partial(launchers_of, os.getppid())
    Gate.admission = Admission(arguments.allow_users, launchers, Path(arguments.directory))
    raise_open_file_limit()
    loop = EventLoop()
    why_no_packet_drop = "packet dropping is turned off" if arguments.no_packet_drop else why_unavailable()
    LinkProxy(loop, Connection(arguments.control_fd), why_no_packet_drop)
    try:
        loop.run()
    finally:
        shutil.rmtree(arguments.directory, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
