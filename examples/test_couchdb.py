"""CouchDB: a document that was created and deleted during a short partition comes back on every node.

The create that s1 sends to s3 waits in their TCP connection, while the tombstone reaches s3 through s2. After
the heal, s3 takes the late create for a new one, and stores it on top of the tombstone.

The tests assert what CouchDB does, so the first one passes as long as the bug exists. They need `couchdb` on
PATH: `micromamba create -n couchdb -c conda-forge couchdb=3.3.1`, and activate that environment.
"""

import shutil
from functools import partial
from urllib.parse import quote

import pytest

from cutheal import Command, ExternalProgram, HttpClient, HttpOk

VM_ARGS = "-sname couchdb@{name} -setcookie secret -kernel prevent_overlapping_partitions false +Bd -noinput"

SETTINGS = """
[couchdb]
database_dir = {data_dir}
view_index_dir = {data_dir}
[smoosh]
state_dir = {data_dir}
[chttpd]
bind_address = {host}
[cluster]
seedlist = couchdb@s1,couchdb@s2,couchdb@s3
[admins]
admin = secret
"""


def create_database(cluster, nodes):
    """Each node gets a copy of the only shard."""
    for node in nodes:
        cluster.wait_until(partial(connected, node.api), 3, within_s=60)
    nodes[0].api.put("/shop", n=3, q=1)


def connected(api):
    membership = api.get("/_membership").json()
    return len({*membership["all_nodes"]} & {*membership["cluster_nodes"]})


def own_copy(api):
    """Describe the documents in a node's own shard. A normal read would consult and repair the others."""
    [shard] = [name for name in api.get("/_node/_local/_all_dbs").json() if "/shop." in name]
    documents = {}
    for row in api.get(f"/_node/_local/{quote(shard, safe='')}/_changes").json()["results"]:
        number = row["changes"][0]["rev"].partition("-")[0]
        documents[row["id"]] = f"{'deleted' if row.get('deleted') else 'live'} at revision {number}"
    return documents


COUCHDB = ExternalProgram(
    Command(
        ["couchdb"],
        env={
            "COUCHDB_ARGS_FILE": "{data_dir}/vm.args",
            "COUCHDB_INI_FILES": "etc/default.ini {data_dir}/local.ini",  # It starts in its installation.
        },
        files={"vm.args": VM_ARGS, "local.ini": SETTINGS},
        port=5984,
        netns=True,
    ),
    connect=lambda node: HttpClient(f"http://admin:secret@{node.address}", timeout_real_s=60),
    ready=HttpOk("/_up"),
    form=create_database,
    data=own_copy,
    boot_real_s=60,
)

pytestmark = [
    pytest.mark.skipif(not shutil.which("couchdb"), reason="no couchdb on PATH"),
    pytest.mark.cluster(program=COUCHDB, nodes=3),
]


def wait_for_item(cluster, node, state):
    cluster.wait_until(lambda: own_copy(node.api).get("item"), state, within_s=60)


def test_a_late_create_brings_a_deleted_document_back(cluster):
    s1, _, s3 = cluster.nodes
    with cluster.partition([s1], [s3]):
        revision = s1.api.put("/shop/item", json={"color": "red"}).json()["rev"]
        s1.api.delete("/shop/item", rev=revision)
        wait_for_item(cluster, s3, "deleted at revision 2")

    for node in cluster.nodes:
        wait_for_item(cluster, node, "live at revision 3")
        assert node.api.get("/shop/item").json()["color"] == "red"


def test_the_document_stays_deleted_if_only_the_delete_is_late(cluster):
    s1, _, s3 = cluster.nodes
    revision = s1.api.put("/shop/item", json={"color": "red"}, w=3).json()["rev"]
    with cluster.partition([s1], [s3]):
        s1.api.delete("/shop/item", rev=revision)
        wait_for_item(cluster, s3, "deleted at revision 2")

    # This write waits for all three nodes, and reaches s3 after the late delete.
    s1.api.put("/shop/marker", json={}, w=3)
    assert [own_copy(node.api)["item"] for node in cluster.nodes] == ["deleted at revision 2"] * 3
