"""Alertmanager: three nodes gossip their silences, and an expired silence is its own tombstone.

A key is a silence that matches `key=KEY`, its value is the comment, and a delete expires it. With a retention
that is shorter than a partition, expired silences come back. The recipe needs
`apt install prometheus-alertmanager`.
"""

import json
import shutil

import pytest

from cutheal import SCENARIOS, Command, ExternalProgram, HttpOk

SERVER = shutil.which("prometheus-alertmanager") or shutil.which("alertmanager")
pytestmark = pytest.mark.skipif(not SERVER, reason="no Alertmanager (apt install prometheus-alertmanager)")

OPTIONS = """
    --config.file=config.yml --storage.path=. --data.maintenance-interval=1s --web.listen-address=:9093
    --cluster.listen-address={host}:9094 --cluster.peer=s1:9094 --cluster.peer=s2:9094 --cluster.peer=s3:9094
    --cluster.pushpull-interval=2s --cluster.reconnect-interval=1s
"""


def silences(api, key=None):
    """Return the active silences, the newest last. Two nodes may each create one for a key."""
    query = {"filter": f"key={json.dumps(key, ensure_ascii=False)}"} if key else {}
    found = [
        silence for silence in api.read("/api/v2/silences", query) if silence["status"]["state"] != "expired"
    ]
    return sorted(found, key=lambda silence: (silence["updatedAt"], silence["id"]))


def read_all(api):
    return {silence["id"]: silence["comment"] for silence in silences(api)}


def read(api, key):
    found = silences(api, key)
    return found[-1]["comment"] if found else None


def write(api, key, value):
    new = {
        "matchers": [{"name": "key", "value": key, "isRegex": False}],
        "startsAt": "2020-01-01T00:00:00Z",
        "endsAt": "2099-01-01T00:00:00Z",
        "createdBy": "test",
    }
    for silence in silences(api, key) or [new]:
        api.post("/api/v2/silences", json={**silence, "comment": value})


def delete(api, key):
    for silence in silences(api, key):
        api.delete(f"/api/v2/silence/{silence['id']}")


def alertmanager(*options):
    files = {"config.yml": "route:\n  receiver: discard\nreceivers:\n- name: discard\n"}
    command = Command(
        [SERVER or "alertmanager", *OPTIONS.split(), *options], files=files, port=9093, netns=True
    )
    return ExternalProgram(command, ready=HttpOk("/-/ready"), data=read_all, boot_real_s=30)


# Alertmanager saves its silences only now and then, so a killed node forgets the latest ones.
STORE = {"write": write, "delete": delete, "read": read, "durable": False}


@pytest.mark.cluster(program=alertmanager(), nodes=3)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_writes_and_deletes_reach_every_node(cluster, scenario):
    cluster.check_replication(scenario, **STORE)


@pytest.mark.cluster(program=alertmanager("--data.retention=2s"), nodes=3)
def test_a_short_retention_brings_expired_silences_back(cluster):
    with pytest.raises(AssertionError, match=r"came back .* cut off"):
        cluster.check_replication("partition", **STORE, for_s=5, within_s=15)
