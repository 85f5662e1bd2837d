"""A container stops with its power: it sees no I/O error, and its peers see no FIN."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from cutheal.harness.machine.disks.mount import can_attach_for
from tests.programs.containers.test_disks import MIN_WRITES, store, write_until_it_dies

pytestmark = pytest.mark.takes_long


@pytest.mark.usefixtures("several_users")
def test_a_container_ends_silently_when_it_loses_power(cluster_factory, engine, redis_image):
    if not can_attach_for(engine):
        pytest.skip(f"{engine} does not find what this user mounts")
    cluster = cluster_factory(program=store(redis_image, "always"), nodes=1, disk=True, time_scale=1)
    s1 = cluster["s1"]
    with cluster.host("app").enter():
        peer = socket.create_connection(("s1", s1.port), timeout=30)
    with peer:
        with ThreadPoolExecutor(1) as client:  # waits for the client, which would write on after a restart
            client.submit(write_until_it_dies, s1)
            cluster.wait_until(s1.api.dbsize, lambda keys: keys > MIN_WRITES, within_s=60)
            s1.lose_power()
        s1.restart()
        assert "fsync error" not in s1.log.path.read_text()
        peer.settimeout(1)
        with pytest.raises(TimeoutError):
            peer.recv(100)
        peer.settimeout(30)
        peer.sendall(b"PING\r\n")
        with pytest.raises(ConnectionResetError):
            peer.recv(100)
