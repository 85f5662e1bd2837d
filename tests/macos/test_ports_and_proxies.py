"""Ports stay reserved although no socket can hold them, and loopback bypasses the system's HTTP proxy."""

import os
import socket
import subprocess
import sys
import urllib.request

import pytest

from cutheal.harness.machine.loopback import exempt_loopback_from_proxy
from cutheal.harness.machine.sockets import port_holders
from cutheal.harness.machine.sockets.ports import NoPortsLeft, Reservations

RESERVE_THE_SAME = """
import sys
from cutheal.harness.machine.sockets import port_holders, ports
port_holders._MACOS_PORTS = [int(sys.argv[1])]
ports.Reservations().reserve(1)
"""


@pytest.fixture
def reserved():
    with Reservations() as reservations:
        host, port = reservations.reserve(1)[0].split(":")
        yield host, int(port)


def test_another_process_cannot_reserve_a_reserved_port(reserved):
    command = [sys.executable, "-c", RESERVE_THE_SAME, str(reserved[1])]
    assert "NoPortsLeft" in subprocess.run(command, capture_output=True, text=True, check=False).stderr


def test_a_reserved_port_refuses_connections_before_and_after_its_server(reserved):
    for _ in range(2):
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(reserved, 30)
        with socket.create_server(reserved):
            socket.create_connection(reserved, 30).close()


def test_a_port_that_another_program_uses_is_not_reserved(reserved, monkeypatch):
    monkeypatch.setattr(port_holders, "_MACOS_PORTS", [reserved[1]])
    monkeypatch.setattr(port_holders, "_COMPANION_OFFSET", 0)  # The fixture holds the usual companion.
    with socket.create_server(reserved), Reservations() as reservations, pytest.raises(NoPortsLeft):
        reservations.reserve(1)


def test_only_loopback_is_exempted_from_the_proxy_of_the_system(monkeypatch):
    monkeypatch.setattr(os, "environ", {})
    proxies = {"http": "http://127.0.0.1:1"}
    monkeypatch.setattr(sys.modules["_scproxy"], "_get_proxies", lambda: proxies)
    monkeypatch.setattr(sys.modules["_scproxy"], "_get_proxy_settings", lambda: {"exceptions": ("*.local",)})
    exempt_loopback_from_proxy(os.environ)
    assert urllib.request.getproxies()["http"] == proxies["http"]
    hosts = ("127.0.0.1", "localhost", "printer.local", "example.org")
    assert [host for host in hosts if not urllib.request.proxy_bypass_environment(host)] == ["example.org"]
