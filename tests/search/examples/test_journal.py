"""A store that rewrites its journal in place when it restarts, and loses it if it is killed meanwhile.

A nemesis waits until a restarted node is ready, so only a fault that follows the log can find this bug.
"""

from pathlib import Path

import pytest

from cutheal import ExternalProgram, Wsgi
from cutheal.harness.machine.waits.waiting import pause

REWRITE_S = 0.5


def make_app(plan):
    journal = Path(plan.data_dir, "journal")
    if journal.exists():
        content = journal.read_bytes()
        journal.write_bytes(b"")
        print(f"rewriting the journal, {len(content)} bytes", flush=True)
        pause(REWRITE_S)
        journal.write_bytes(content)

    def app(environ, start_response):
        if environ["REQUEST_METHOD"] == "POST":
            journal.write_bytes(environ["wsgi.input"].read())
        start_response("200 OK", [("Content-Type", "text/plain")])
        return [journal.read_bytes() if journal.exists() else b""]

    return app


STORE = ExternalProgram(Wsgi(make_app), boot_real_s=60)


@pytest.mark.cluster(program=STORE, nodes=1, time_scale=0.1)
def test_the_journal_survives_kills(cluster):
    cluster["s1"].api.post("/", "entry")
    with cluster.nemesis(faults=["kill"], for_s=25, dwell_s=5):
        pass
    assert cluster["s1"].api.get("/").text == "entry"
