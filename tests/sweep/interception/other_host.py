"""Connects to a second network namespace under an interceptor, and prints what happened as JSON.

It must run in a network namespace of its own:

    unshare --map-root-user --net python -m tests.sweep.interception.other_host
"""

import json
import subprocess
import sys

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.interception.interceptor import Interceptor
from tests.doubles.bound import bound

OWN_HOST, OTHER_HOST = "10.77.0.1", "10.77.0.2"

SERVER = """
import socket
server = socket.create_server(("", 7000))
print(flush=True)
while True:
    with server.accept()[0] as client:
        client.sendall(client.recv(5))
"""

CLIENT = """
import socket, sys
try:
    with socket.create_connection((sys.argv[1], 7000), timeout=60) as client:
        client.sendall(b"hello")
        print(client.recv(5).decode())
except OSError as error:
    print(type(error).__name__)
"""


def outcome(host: str, named_servers: list[str], prefix: tuple[str, ...] = ()) -> list[str | None]:
    """Return what a client saw while every request was to be lost, and why it was not proxied."""
    with Interceptor(named_servers) as interceptor:
        interceptor.arm(lambda _request: SweepFault.LOSE_REQUEST)
        command = [*prefix, sys.executable, "-S", "-c", CLIENT, host]
        output, _ = interceptor.start(command, stdout=subprocess.PIPE, text=True).communicate()
        (server,) = interceptor.servers()
    return [output.strip(), server.bypass_reason]


def shell(script: str, prefix: tuple[str, ...] = ()) -> None:
    subprocess.run([*prefix, "sh", "-ec", script], check=True)


def main() -> None:
    command = [sys.executable, "-S", "-c", SERVER]
    own = subprocess.Popen(bound(command), stdout=subprocess.PIPE)
    other = subprocess.Popen(bound(["unshare", "--net", *command]), stdout=subprocess.PIPE)
    for server in (own, other):
        server.stdout.readline()
    on_other_host = ("nsenter", f"--net=/proc/{other.pid}/ns/net")
    shell(f"ip link add eth0 type veth peer name eth1 netns {other.pid}; ip link set lo up")
    shell(f"ip address add {OWN_HOST}/24 dev eth0; ip link set eth0 up")
    shell(f"ip address add {OTHER_HOST}/24 dev eth1; ip link set eth1 up; ip link set lo up", on_other_host)
    outcomes = {
        "own address": outcome(OWN_HOST, []),
        "other host": outcome(OTHER_HOST, []),
        "named with another port": outcome(OTHER_HOST, [f"{OTHER_HOST}:7001"]),
        "named": outcome(OTHER_HOST, [f"{OTHER_HOST}:7000"]),
        "named network": outcome(OTHER_HOST, ["10.77.0.0/24"]),
        "client in another namespace": outcome("127.0.0.1", [], on_other_host),
    }
    shell("ip link set eth0 down; ip link set eth0 name docker0; ip link set docker0 up")
    outcomes["container"] = outcome(OTHER_HOST, [])
    print(json.dumps(outcomes))


if __name__ == "__main__":
    main()
