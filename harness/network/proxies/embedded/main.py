"""The entry point of the embedded backend, for the launcher and for `cutheal links serve`.

SIGTERM and SIGINT close every proxied connection and end the process with status 0.
"""

import argparse
import gc
import os
import secrets
import signal
import socket
import sys
from collections.abc import Callable, Sequence

from cutheal.harness.machine.event_loop import READ, EventLoop, Listener
from cutheal.harness.machine.kernel.linux import raise_open_file_limit
from cutheal.harness.machine.launcher.signal_wakeup import wake_on
from cutheal.harness.network.proxies.embedded.addresses import BadAddress, NotLoopback, listen_address
from cutheal.harness.network.proxies.embedded.api_connection import ApiConnection
from cutheal.harness.network.proxies.embedded.proxy import listening_socket
from cutheal.harness.network.proxies.embedded.routes import Routes


def main(argv: Sequence[str]) -> int:
    """Serve the API on `--listen` until SIGTERM or SIGINT, and return the exit status."""
    parser = argparse.ArgumentParser(prog="embedded")
    parser.add_argument("--listen", default="127.0.0.1:0")
    parser.add_argument("--seed", type=int, default=None)
    arguments = parser.parse_args(argv)
    try:
        listener = listen(arguments.listen)
    except (OSError, BadAddress, NotLoopback) as error:
        sys.stderr.write(f"cannot listen on {arguments.listen}: {error}\n")
        return 1
    return serve(listener, arguments.seed)


def listen(address: str) -> socket.socket:
    """Return a listening socket for the API."""
    return listening_socket(listen_address(address))


def serve(listener: socket.socket, seed: int | None, ready: Callable[[], None] = lambda: None) -> int:
    """Serve the API until SIGTERM or SIGINT, and return 0. `ready` is called once requests are accepted."""
    raise_open_file_limit()
    gc.freeze()
    loop = EventLoop()
    routes = Routes(loop, secrets.randbits(63) if seed is None else seed)
    api = Listener(loop, listener, lambda accepted, _: ApiConnection(loop, accepted, routes))
    signal_pipe = os.fdopen(wake_on(signal.SIGTERM, signal.SIGINT), "rb")
    loop.watch(signal_pipe, READ, lambda _events: loop.stop())
    ready()
    try:
        loop.run()
    finally:
        api.close()
        routes.close()
        os.close(signal.set_wakeup_fd(-1))
        loop.close()
        signal_pipe.close()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
