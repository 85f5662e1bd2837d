"""Only servers on this machine are faulted, unless the user names others."""

import json
import os
import socket
import subprocess
import sys

import pytest

from cutheal.harness.sweep.interception.destinations import ServerPolicy, parse_sockaddr
from tests.pages import ROOT

IN_NAMESPACE = ["unshare", "--map-root-user", "--net"]
ENVIRONMENT = {**os.environ, "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}


def unix_destination(path):
    return parse_sockaddr(socket.AF_UNIX.to_bytes(2, sys.byteorder) + path.encode())


@pytest.mark.slow
def test_other_host_is_left_alone_unless_it_is_named_or_a_local_container():
    probe = [*IN_NAMESPACE, "ip", "link", "add", "eth0", "type", "veth"]
    try:
        subprocess.run(probe, env=ENVIRONMENT, capture_output=True, check=True)
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        pytest.skip(f"no veth pair in a network namespace: {error}")
    command = [*IN_NAMESPACE, sys.executable, "-m", "tests.sweep.interception.other_host"]
    result = subprocess.run(command, cwd=ROOT, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert result.stdout, result.stderr
    faulted = ["ConnectionResetError", None]
    assert json.loads(result.stdout) == {
        "own address": faulted,
        "other host": ["hello", "it is on another machine"],
        "named with another port": ["hello", "it is on another machine"],
        "named": faulted,
        "named network": faulted,
        "client in another namespace": ["hello", "the client is in another network namespace"],
        "container": faulted,
    }


@pytest.mark.parametrize("path", ["/var/run/docker.sock", "/var/run/nscd/socket", "/tmp/pymp-a/listener-b"])
def test_system_service_is_left_alone_unless_it_is_named(path):
    assert ServerPolicy().reason_to_bypass(unix_destination(path)) is not None
    assert ServerPolicy([path]).reason_to_bypass(unix_destination(path)) is None


def test_database_socket_may_be_faulted():
    assert ServerPolicy().reason_to_bypass(unix_destination("/run/postgresql/.s.PGSQL.5432")) is None


@pytest.mark.parametrize(
    "name", ["", ":6379", "localhost:", "localhost:redis", "localhost:70000", "[::1]:x", "redis://localhost"]
)
def test_malformed_server_name_is_refused(name):
    with pytest.raises(ValueError, match="HOST:PORT"):
        ServerPolicy([name])
