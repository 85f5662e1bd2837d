"""`cutheal sensitivity` finds seeded bugs with a test that does not know them."""

import json

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.nodecore.core.model.answers import Answer, Done
from cutheal.nodecore.core.model.events import ClientRequest, NodeEffect, NodeEvent, Reply, Tick
from cutheal.nodecore.core.model.operations import ClientOperation, DeregisterInstance
from cutheal.nodecore.defects import DEFECTS, Defective
from tests.fixtures.conftest import InnerRun


class RecordingCore:
    """A node core that records the events that it receives."""

    def __init__(self) -> None:
        self.events: list[NodeEvent] = []

    def handle(self, event: NodeEvent, _now: float) -> list[NodeEffect]:
        self.events.append(event)
        return []

    def next_deadline(self) -> float | None:
        return None


def request(operation: ClientOperation) -> ClientRequest:
    return ClientRequest(request_id=7, operation=operation)


def test_a_seeded_bug_alters_only_its_own_kind_of_event() -> None:
    gone = DeregisterInstance(namespace="public", service="orders", ip="10.0.0.1", port=80, cluster="A")
    done: Answer = Done()
    core = RecordingCore()
    assert Defective(core, DEFECTS["deregisters-nothing"]).handle(request(gone), 0.0) == [Reply(7, done)]
    assert core.events == []
    assert len(DEFECTS) >= 15
    assert [name for name, defect in DEFECTS.items() if defect(Tick()) != Tick()] == []


@pytest.mark.slow
@pytest.mark.takes_long
def test_seeded_bugs_are_found_and_a_healthy_node_raises_no_alarm(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    argv = ["last-arrival-wins", "hides-one", "--healthy", "1", "-n", "1", "--json"]
    assert cli.main(["sensitivity", *argv]) == ExitCode.OK
    result = json.loads(capsys.readouterr().out)
    assert [len(defect["schedules"]) for defect in result["defects"].values()] == [1, 1]
    assert result["healthy"] == {"runs": 2, "alarms": 0, "reasons": [], "unproved": 0}


def test_an_unknown_bug_name_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["sensitivity", "rust"]) == ExitCode.USAGE_ERROR
    assert "hides-one" in capsys.readouterr().err
