"""Measures how short a connection that bypasses a cut can be and still be detected.

It opens direct connections of several durations between two endpoints that are cut off from each other, and
prints how many were detected.
"""

import argparse
import os
from socket import create_connection
from threading import Event

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.control_channel import CommandClient
from tests.doubles.bound import controlled
from tests.doubles.echo_process import echo_process

LENGTHS_MS = (0, 5, 10, 20, 30, 50, 100)
TIMEOUT_S = 60.0
PAUSE_S = 0.1
"""The pause between connections. A poll that finds one is slower, so the detector then polls less often."""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--connections", type=int, default=50, help="number per duration (default: 50)")
    count = parser.parse_args().connections
    with (
        controlled(CommandClient, "cutheal.harness.network.proxies.advertised.address_proxy_main") as (
            control,
            _,
        ),
        echo_process() as target,
    ):
        measure(control, target.listen(), {"source": [os.getpid()], "target": [target.pid]}, count)


def measure(control: CommandClient, target: str, roots: dict[str, list[int]], count: int) -> None:
    """Open the connections one after another, and print one line per duration."""
    defaults: dict[str, object] = {"launcher": 0, "refusing": [], "reject_unidentified": [], "lost": []}
    control.request(do="set_cuts", roots=roots, cut_pairs=[("source", "target")], **defaults)
    for length_ms in LENGTHS_MS:
        for _ in range(count):
            Event().wait(PAUSE_S)
            with create_connection(socket_address(target), TIMEOUT_S) as connection:
                connection.sendall(b"hello")
                connection.recv(100)
                Event().wait(length_ms / 1000)  # the length is what is measured
        seen = len(control.request(do="status")["bypasses"])
        print(f"open for {length_ms:3} ms: {seen} of {count} seen")


if __name__ == "__main__":
    main()
