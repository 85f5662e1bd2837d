"""A sweep reads what memcached holds."""

import pytest

from tests.sweep.interception.servers import running_memcached
from tests.sweep.rules.projects import project_in, verdicts

pytestmark = pytest.mark.takes_long

COUNTER = """
import socket

def send(command):
    with socket.create_connection(("127.0.0.1", PORT), timeout=30) as connection:
        connection.sendall(command)
        return connection.recv(100)

def with_retry(command):
    try:
        send(command)
    except OSError:
        send(command)

def count():
    with_retry(b"incr visits 1\\r\\n")

def store():
    with_retry(b"set visits 0 0 1\\r\\n7\\r\\n")
"""

CHECKS = """
import counter, pytest

@pytest.fixture(autouse=True)
def no_visits(): counter.send(b"set visits 0 0 1\\r\\n0\\r\\n")

def test_count(): counter.count()
def test_store(): counter.store()
"""


def test_a_repeated_increment_is_a_duplicate_but_a_repeated_set_is_not(tmp_path):
    project = project_in(tmp_path)
    with running_memcached() as port:
        project.write("counter.py", COUNTER.replace("PORT", str(port)))
        project.write("counter_checks.py", CHECKS)
        run = project.sweep("counter_checks.py")
    assert verdicts(run) == {("count", "duplicate_write")}
    assert {write["status"] for write in run.report["writes"]} == {"checked"}
