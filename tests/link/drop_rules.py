"""Plays random scenarios through a link and behind real `iptables -j DROP` rules, and prints what is seen.

Run it in a network namespace of its own:

    unshare --map-root-user --net python -m tests.link.drop_rules --seeds 100
"""

import argparse
import errno
import json
import select
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from threading import Lock

from cutheal.harness.link.proxy.commands import CountPendingConnects
from cutheal.harness.link.registry import ServerLinks
from cutheal.harness.machine.waits.waiting import wait_for
from tests.link.ends import DEADLINE_S, abort, accept_and_close

STEPS = 30
SCENARIOS_AT_ONCE = 8
TCP_SYN_SENT, TCP_SYN_RECV, TCP_LISTEN = 2, 3, 10


@dataclass
class Planned:
    """What the generator of a scenario knows about one connection."""

    open_ends: set[str]
    writable_ends: set[str] = field(default_factory=set)
    during_cut: set[tuple[str, str]] = field(default_factory=set)


def allowed_actions(connection):
    """Yield the (action, end) pairs whose result does not depend on which retransmission comes first.

    If one end closes during a cut and the other one sends, the FIN races with the reset on any network.
    """
    for end, other in (("client", "server"), ("server", "client")):
        if end in connection.writable_ends:
            yield "half_close", end
            if ("close", other) not in connection.during_cut:
                yield from [("send", end)] * 3
        if end in connection.open_ends:
            yield "abort", end
            if ("send", other) not in connection.during_cut:
                yield "close", end


def scenario(seed):
    """Return steps of the form (action, connection, end). The last one heals, if anything is cut."""
    random, steps, connections = Random(seed), [], []
    is_cut, is_connecting = False, False
    while len(steps) < STEPS or is_cut:
        choices = [
            (action, n, end) for n, each in enumerate(connections) for action, end in allowed_actions(each)
        ]
        if len(steps) >= STEPS or random.random() < 0.2:
            steps.append(("heal" if is_cut else "cut", None, None))
            is_cut = not is_cut
            for connection in connections:
                connection.during_cut.clear()
        elif not is_connecting and (not choices or random.random() < 0.2):
            # Only one connection waits for the heal, because two could be accepted in either order.
            steps.append(("connect", len(connections), "client"))
            connections.append(Planned(set()))
            is_connecting = True
        elif choices:
            action, number, end = random.choice(choices)
            steps.append((action, number, end))
            _note_action(connections[number], action, end, is_cut)
        if is_connecting and not is_cut:
            connections[-1] = Planned({"client", "server"}, {"client", "server"})
            is_connecting = False
    return steps


def _note_action(connection, action, end, is_cut):
    if is_cut:
        connection.during_cut.add((action, end))
    if action != "send":
        connection.writable_ends.discard(end)
    if action in ("close", "abort"):
        connection.open_ends.discard(end)


class Firewall:
    """Clients connect to the server directly, and iptables drops its packets."""

    lock = Lock()

    def __init__(self, listener):
        self.port = listener.getsockname()[1]
        self.ports = {self.port}

    def cut(self):
        self._change_rule("--append")

    def heal(self):
        self._change_rule("--delete")

    def drain(self):
        pass

    def _change_rule(self, verb):
        rules = "".join(
            f"{verb} INPUT -p tcp {port} {self.port} -j DROP\n" for port in ("--sport", "--dport")
        )
        with self.lock:
            subprocess.run(
                ["iptables-restore", "--noflush"], input=f"*filter\n{rules}COMMIT\n", text=True, check=True
            )


class Linked:
    """Clients connect through a link."""

    def __init__(self, listener, link, kind):
        accept_and_close(listener)
        self._link = link
        self._kind = kind
        self.port = link.port
        self.ports = {link.port, listener.getsockname()[1]}

    def cut(self):
        self._link.cut(self._kind)

    def heal(self):
        self._link.heal()

    def drain(self):
        """Return when the proxy has forwarded what it has received."""
        shared = self._link._injector.link
        shared.execute(CountPendingConnects(shared.id))


def unacknowledged(ports):
    """Return the sockets on these ports that are connecting, or wait for an ACK of data or of a FIN."""
    waiting = []
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, remote, state, queues, *_ = line.split()
        is_ours = ports & {int(address[-4:], 16) for address in (local, remote)}
        is_waiting = int(state, 16) in (TCP_SYN_SENT, TCP_SYN_RECV) or int(queues.partition(":")[0], 16)
        if is_ours and is_waiting and int(state, 16) != TCP_LISTEN:
            waiting.append(line)
    return waiting


def settle(network):
    """Wait for all retransmissions. Forwarded data can cause a reset, which needs another round."""
    for _ in range(3):
        wait_for("retransmissions", lambda: unacknowledged(network.ports), lambda left: not left, DEADLINE_S)
        network.drain()


def perform(action, sock, payload):
    """Return the name of the error that an action raises, or None."""
    try:
        match action:
            case "send":
                sock.send(payload)
            case "half_close":
                sock.shutdown(socket.SHUT_WR)
            case "close":
                sock.close()
            case "abort":
                abort(sock)
    except OSError as error:
        return errno.errorcode[error.errno]
    return None


def observe(sock):
    """Return what a program would see on this socket now."""
    if not select.select([], [sock], [], 0)[1]:
        return ["connecting"]
    seen = []
    try:
        while data := sock.recv(1000):
            seen.append(data.decode())
        seen.append("EOF")
    except BlockingIOError:
        pass
    except OSError as error:
        seen.append(errno.errorcode[error.errno])
    return seen


def play(steps, listener, network):
    """Return a line for each step, with what it raised and what every open socket saw afterwards."""
    listener.setblocking(False)
    trace, sockets, is_cut = [], {}, False
    with ExitStack() as stack:
        for index, (action, number, end) in enumerate(steps):
            error = None
            if action in ("cut", "heal"):
                getattr(network, action)()
                is_cut = action == "cut"
            elif action == "connect":
                newest = number
                sockets[number, "client"] = client = stack.enter_context(socket.socket())
                client.setblocking(False)
                client.connect_ex(("127.0.0.1", network.port))
            else:
                error = perform(action, sockets[number, end], f"<{index}>".encode())
            network.drain() if is_cut else settle(network)
            with suppress(BlockingIOError):
                server = stack.enter_context(listener.accept()[0])
                server.setblocking(False)
                sockets[newest, "server"] = server
            seen = {
                f"{key[1]} {key[0]}": observe(sock) for key, sock in sockets.items() if sock.fileno() >= 0
            }
            trace.append(f"{action} {end} {number}: {error}, {seen}")
    return trace


def compare(seed, links, kind):
    """Return what both networks show for one scenario."""
    steps = scenario(seed)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        real = play(steps, listener, Firewall(listener))
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        links.open(listener.getsockname(), name=str(seed)) as link,
    ):
        return {"seed": seed, "iptables": real, "link": play(steps, listener, Linked(listener, link, kind))}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=8)
    parser.add_argument("--cut", default="drop")
    arguments = parser.parse_args()
    if len(socket.if_nameindex()) > 1 and Path("/proc/net/route").read_text().count("\n") > 1:
        parser.error("this changes firewall rules, so it runs only in a new network namespace")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with closing(ServerLinks()) as links, ThreadPoolExecutor(SCENARIOS_AT_ONCE) as pool:
        results = list(pool.map(lambda seed: compare(seed, links, arguments.cut), range(arguments.seeds)))
    json.dump(results, sys.stdout, indent=1)
    return int(any(result["iptables"] != result["link"] for result in results))


if __name__ == "__main__":
    sys.exit(main())
