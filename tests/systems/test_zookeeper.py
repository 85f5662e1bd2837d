import re
import shutil

import pytest

from cutheal.systems import ZooKeeper
from tests.systems import applications
from tests.systems.contract import Contract, require, wait_for_writes, within_s


def add(session, key, value):
    session.client.create(f"/{key}/{value}", makepath=True)


def read(session, key):
    session.client.ensure_path(f"/{key}")
    session.client.set(f"/{key}", b"")  # Only a write makes the server catch up.
    return session.client.get_children(f"/{key}")


class TestZooKeeper(Contract):
    system = ZooKeeper()
    speed = 5
    application = applications.ZooKeeperApplication
    setting = ("maxSessionTimeout", 50_000)
    rejected = {"tickTime": "soon"}
    is_linearizable = True

    def read_setting(node):
        return re.search(r"maxSessionTimeout=(.*)", node.api.command("conf"))[1]

    def test_own_functions_find_kazoo_in_their_session(self, cluster):
        store = {"set": {"add": add, "read": read}}
        with cluster.check("set", store, within_s=within_s(cluster)) as clients:
            wait_for_writes(cluster, clients)


@pytest.mark.slow
def test_asking_for_the_version_does_not_create_the_data_directory_of_the_machine(tmp_path):
    installed = require(ZooKeeper()).installation()
    script, config = installed.server.resolve(), tmp_path / "zoo.cfg"
    shutil.copy(script, tmp_path)
    config.write_text(f"dataDir={tmp_path}/data\n")
    (tmp_path / "zkEnv.sh").write_text(
        f'ZOOBINDIR="{script.parent}"\n. "$ZOOBINDIR/zkEnv.sh"\nZOOCFGDIR="{tmp_path}"\nZOOCFG="{config}"\n'
    )
    assert ZooKeeper(bin_dir=tmp_path).installation().version == installed.version
    assert not (tmp_path / "data").exists()
