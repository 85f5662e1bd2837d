"""`save` generates a test that passes with the bug and, once corrected, fails until the bug is fixed."""

import re
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from textwrap import dedent
from typing import Any
from unittest.mock import Mock

import pytest

from cutheal.harness.faults.catalog import Isolate, KillNode, PartitionNodes
from cutheal.harness.faults.commands import Heal, Restart
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.interactive.expected_responses import asserted_part, generalize_responses
from cutheal.harness.interactive.generated_test import GeneratedTest
from cutheal.harness.interactive.node_requests import AskNode, NodeResponse
from cutheal.harness.interactive.pause_search import PauseSearch, recovery_pauses
from cutheal.harness.interactive.recorded_session import ClusterSetup, ExecutedCommand
from cutheal.harness.interactive.response_recorder import RESPONSES_FILE
from cutheal.harness.search.run_protocol import RunOutcome
from tests.fixtures.warm_pytest import DISABLED_PLUGINS, WarmPytest
from tests.interactive.conftest import ControlClient, running_cluster

BUG = "raise  # the bug"
STORE = f'''
import json

import requests

from cutheal import ExternalProgram, Wsgi


def make_app(node):
    """A shop whose nodes replicate each order to all other nodes."""
    orders = []

    def app(environ, start_response):
        status = "200 OK"
        if environ["REQUEST_METHOD"] == "POST":
            order = json.load(environ["wsgi.input"])
            orders.append(order)
            for link in [] if environ["PATH_INFO"] == "/replicate" else node.links.values():
                try:
                    requests.post(f"http://{{link}}/replicate", json=order, timeout=0.3)
                except requests.RequestException:
                    {BUG}
        start_response(status, [("Content-Type", "application/json")])
        return [json.dumps({{"orders": orders, "id": id(orders)}}).encode()]

    return app


STORE = ExternalProgram(Wsgi(make_app))
'''


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[ControlClient, Path]]:
    """A client of a cluster that runs the buggy shop, and the directory in which it was started."""
    (tmp_path / "store.py").write_text(STORE)
    monkeypatch.setenv("PYTEST_ADDOPTS", DISABLED_PLUGINS)
    with running_cluster(["--program", "store.py:STORE", "--nodes", "2"], tmp_path) as client:
        yield client, tmp_path


def pytest_output(warm_pytest: WarmPytest, directory: Path) -> str:
    """Run the saved test, and return pytest's output."""
    arguments = ["-q", "-p", "no:cacheprovider", "--tb=line", "test_found.py"]
    log = directory / "pytest.log"
    warm_pytest.start(arguments, directory=directory, stdout=log, stderr=log).wait()
    return log.read_text()


@pytest.mark.takes_long
def test_a_saved_session_becomes_a_regression_test(
    shop: tuple[ControlClient, Path], warm_pytest: WarmPytest
) -> None:
    client, directory = shop
    client.execute(command="partition", sides=[["s1"], ["s2"]])
    tea = client.execute(command="ask", node="s1", method="POST", path="/orders", json={"item": "tea"})
    assert tea["answer"]["status"] == 500
    client.execute(command="heal")
    assert client.execute(command="ask", node="s1", path="/orders")["answer"]["json"]["orders"] == [
        {"item": "tea"}
    ]
    saved = client.execute(command="save", file="test_found.py")
    found = directory / "test_found.py"
    text = found.read_text()
    assert (saved["green"], text.splitlines()[saved["line"] - 1][-6:]) == (2, "== 500"), saved
    assert (
        re.sub(r" +cluster.run_for.*\n", "", text)  # A loaded machine may add pauses.
        == '''\
"""Recorded from an interactive session of `cutheal up --program store.py:STORE`."""

from unittest.mock import ANY

import pytest
import requests

from store import STORE


@pytest.mark.cluster(nodes=2, program=STORE)
def test_found(cluster):
    with cluster.partition(["s1"], ["s2"]):
        response = requests.post(f"http://{cluster['s1'].address}/orders", json={"item": "tea"}, timeout=10)
        assert response.status_code == 500
    response = requests.get(f"http://{cluster['s1'].address}/orders", timeout=10)
    assert response.json() == {"orders": [{"item": "tea"}], "id": ANY}
'''
    )
    found.write_text(text.replace("== 500", "== 200"))
    assert "1 failed" in pytest_output(warm_pytest, directory)
    (directory / "store.py").write_text(STORE.replace(BUG, "pass"))
    assert "1 passed" in pytest_output(warm_pytest, directory)


SETUP = ClusterSetup(
    mark_arguments={"nodes": "3"}, agents={}, netns=False, time_scale=0.05, command_line="cutheal up"
)


def generated_body(*commands: ClusterCommand, pauses_s: tuple[float, ...] = ()) -> str:
    """Return the body of the test for these commands. Cuts are numbered from 1, as the console does."""
    fault_numbers = count(1)
    executed = []
    for command in commands:
        is_cut = "cut" in command.__struct_fields__
        executed.append(ExecutedCommand(command, 0, 0, next(fault_numbers) if is_cut else None))
    text = GeneratedTest("test_found", SETUP, executed).file_source(pauses_s or [0] * len(executed), [])
    return dedent(text.partition("(cluster):\n")[2])


PARTITION = PartitionNodes(sides=(("s1",), ("s2", "s3")))
ISOLATE = Isolate(node="s3", cut="hold")


def test_cuts_become_with_blocks_only_if_they_nest() -> None:
    """`heal` ends the newest fault first, and faults that are still active are healed at the end."""
    assert generated_body(
        PARTITION, KillNode(node="s1"), ISOLATE, Heal(), Restart(node="s1"), pauses_s=(0, 20, 0, 0, 0)
    ) == (
        """\
with cluster.partition(["s1"], ["s2", "s3"]):
    cluster.run_for(20)
    cluster["s1"].kill()
    with cluster.isolate("s3", cut="hold"):
        pass
cluster["s1"].restart()
"""
    )
    assert generated_body(PARTITION, ISOLATE, Heal(fault=1), KillNode(node="s1")) == (
        """\
cut_1 = cluster.partition(["s1"], ["s2", "s3"])
cut_2 = cluster.isolate("s3", cut="hold")
cut_1.heal()
cluster["s1"].kill()
cut_2.heal()
"""
    )


def test_varying_values_and_error_bodies_are_not_asserted() -> None:
    responses = [
        NodeResponse(status=200, json={"id": number, "items": ["tea", number]}) for number in range(3)
    ]
    (common,) = generalize_responses([[response] for response in responses])
    assert repr(common.json) == "{'id': ANY, 'items': ['tea', ANY]}"
    assert asserted_part(NodeResponse(status=500, text="at 12:00")) == NodeResponse(status=500)


def test_a_request_may_contain_both_kinds_of_triple_quotes() -> None:
    """They end up in an f-string together with the node's name, which is quoted too."""
    quotes = "'''" + '"""'
    asks = [AskNode(node="s1", argv=("echo", f"{quotes}{{port}}")), AskNode(node="s1", path=f"/{quotes}")]
    test = GeneratedTest("test_found", SETUP, [ExecutedCommand(ask, 0, 0) for ask in asks])
    namespace: dict[str, Any] = {}
    exec(
        test.file_source([0, 0], [NodeResponse(status=0, text=f"{quotes}80\n"), NodeResponse(status=200)]),
        namespace,
    )
    get = Mock(return_value=Mock(status_code=200))
    namespace["requests"] = Mock(get=get)
    namespace["test_found"]({"s1": Mock(port=80, address="s1:80")})
    assert get.call_args.args == (f"http://s1:80/{quotes}",)


ASK = AskNode(node="s1", path="/")


def test_pauses_around_a_heal_are_kept_for_recovery() -> None:
    """Up to 3 s are kept before the heal, and 3 s in total after it. Other pauses are thinking time."""
    commands = [PARTITION, ASK, Heal(), ASK, ASK, ASK, ASK]
    assert [*recovery_pauses(commands, [0, 9, 60, 0.1, 2, 2, 2])] == [0, 0, 3, 0, 2, 1, 0]


def test_a_pause_is_kept_if_the_status_varies_without_it(tmp_path: Path) -> None:
    """`status_code == ANY` would assert nothing."""
    statuses = iter([200, 404, 200, 200])

    def run_all(requests: list[object]) -> Iterator[Mock]:
        for directory in sorted(tmp_path.iterdir())[-len(requests) :]:
            (directory / RESPONSES_FILE).write_text(f'[{{"status": {next(statuses)}}}]')
            yield Mock(outcome=RunOutcome.PASSED)

    executed = [ExecutedCommand(PARTITION, 0, 0, 1), ExecutedCommand(ASK, 9000, 9000)]
    test = GeneratedTest("test_found", SETUP, executed)
    search = PauseSearch(test, Mock(run_all=run_all), tmp_path, [NodeResponse(status=200)])
    assert search.find_pauses(executed, time_scale=1) == (0, 1)
    assert repr(search.expected_responses[0].status) == "200"
