"""devpi-server: a package index on waitress, with a primary that takes all writes, and two replicas.

A key is a project, and its value is the summary of the project's only release. The recipe needs
`pipx install devpi-server`.

devpi 6.18 cannot start after a kill during a commit: it opens its database read-only, so SQLite cannot roll
the journal back. The start script works around this bug by opening the database first.
"""

import shlex
import shutil
import subprocess
import sys

import pytest

from cutheal import SCENARIOS, ApiError, Command, ExternalProgram, File, HttpOk

pytestmark = pytest.mark.skipif(not shutil.which("devpi-server"), reason="no devpi-server on PATH")

INDEX = "/root/dev"
JSON = {"Accept": "application/json"}
ROLL_BACK = "import sqlite3; sqlite3.connect('state/.sqlite').execute('SELECT * FROM sqlite_master')"


def start(role):
    """The server never contacts the public index. The cheap Argon2 settings only speed up its start."""
    script = f"""
        test -d state || devpi-init --serverdir state --no-root-pypi {role}
        {shlex.join([sys.executable, "-c", ROLL_BACK])}
        exec devpi-server --serverdir state --secretfile secret --host {{host}} --port {{port}} {role} \
            --argon2-memory-cost 64 --argon2-time-cost 1 --argon2-parallelism 1
    """
    return ["sh", "-ec", script]


def create_index(cluster, nodes):
    settings = {"bases": [], "volatile": True, "acl_upload": [":ANONYMOUS:"]}
    as_root = {"Authorization": "Basic cm9vdDo="}  # The password of a new server is empty.
    cluster["s1"].api.put(INDEX, json=settings, headers=as_root)


def projects(api):
    return dict.fromkeys(api.get(INDEX, headers=JSON).json()["result"]["projects"], "listed")


def write(api, key, value):
    api.post(f"{INDEX}/", data={":action": "submit", "name": key, "version": "1.0", "summary": value})


def delete(api, key):
    api.delete(f"{INDEX}/{key}", headers=JSON)


def read(api, key):
    try:
        return api.get(f"{INDEX}/{key}/1.0", headers=JSON).json()["result"]["summary"]
    except ApiError as error:
        if error.status != 404:
            raise
        return None


DEVPI = ExternalProgram(
    Command(
        start("--role replica --primary-url http://{links[s1]}"),
        argv_of={"s1": start("--role primary")},
        files={"secret": File("all three nodes of this test share this secret", mode=0o600)},
    ),
    name="devpi-server",
    ready=HttpOk("/+status"),
    after=["s1"],
    form=create_index,
    data=projects,
    boot_real_s=120,
)


@pytest.mark.cluster(program=DEVPI, nodes=3)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_writes_and_deletes_reach_every_node(cluster, scenario):
    # A replica notices only after 37.5 s that its request for changes has got no response.
    cluster.check_replication(
        scenario, write=write, delete=delete, read=read, nodes=["s1"], conflicts="latest", within_s=90
    )


UNFINISHED_COMMIT = """
import os, sqlite3
database = sqlite3.connect("state/.sqlite")
database.executescript("PRAGMA cache_size = 1; BEGIN; CREATE TABLE big AS SELECT zeroblob(1000000)")
os._exit(0)
"""


@pytest.mark.cluster(program=DEVPI, nodes=1)
def test_the_start_script_rolls_back_an_unfinished_commit(cluster):
    node = cluster["s1"]
    write(node.api, "kept", "committed")
    node.kill()
    # A kill rarely hits a commit, so another process leaves the journal behind.
    subprocess.run([sys.executable, "-c", UNFINISHED_COMMIT], cwd=node.plan.data_dir, check=True)
    node.restart()
    assert read(node.api, "kept") == "committed"
