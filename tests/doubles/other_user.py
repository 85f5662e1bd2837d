"""Clients that run as another user of the machine. Tests aim them only at servers that they have started."""

import os
import socket
import subprocess
from contextlib import suppress

import pytest

STRANGER = 61234
"""A user ID that no account has."""

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch to another user")


def run_as(user, *argv):
    """Run a command as a user ID, and return what it has done."""
    return subprocess.run(
        argv,
        user=user,
        group=user,
        extra_groups=[],
        cwd="/",
        env={"PATH": "/usr/bin"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def socket_of(user, family=socket.AF_INET, kind=socket.SOCK_STREAM):
    """Return a socket that belongs to a user, as if a process of that user had created it."""
    sock = socket.socket(family, kind)
    os.fchown(sock.fileno(), user, -1)
    sock.settimeout(60)
    return sock


def response_to(user, address, request):
    """Return the first bytes that a user gets for a request, which are none if the connection is reset."""
    if isinstance(address, str):
        host, _, port = address.rpartition(":")
        address = host, int(port)
    with socket_of(user) as client, suppress(ConnectionResetError, BrokenPipeError):
        client.connect(tuple(address))
        client.sendall(request)
        return client.recv(4096)
    return b""
