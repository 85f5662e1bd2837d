"""NATS JetStream after a power loss: by default, recently acknowledged messages are gone.

With `sync_interval: always`, none is lost. Copy this file as it is. It needs NATS 2.10 or newer, which
`go install github.com/nats-io/nats-server/v2@v2.10.29` puts into ~/go/bin.
The environment variable NEW_NATS names another directory.
"""

import os

import pytest

from cutheal.systems import Nats

NEW_NATS = os.environ.get("NEW_NATS", "~/go/bin")


@pytest.mark.parametrize(("sync_interval", "survivors"), [("2m", 0), ("always", 50)])
def test_sync_interval_decides_what_survives_a_power_loss(cluster_factory, sync_interval, survivors):
    """The default interval is two minutes."""
    system = Nats(nodes=1, settings={"jetstream.sync_interval": sync_interval}, bin_dir=NEW_NATS)
    (server,) = cluster_factory(program=system, disk=True).nodes
    server.api.request("$JS.API.STREAM.CREATE.events", {"name": "events"})
    server.disk.sync()
    for number in range(50):
        server.api.request("events", number)
    server.lose_power()
    server.restart()
    assert server.api.request("$JS.API.STREAM.INFO.events")["state"]["messages"] == survivors
