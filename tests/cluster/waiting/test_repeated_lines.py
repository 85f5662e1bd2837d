"""A wait for a start quotes what the nodes keep logging, in its progress lines and in its failure."""

from unittest.mock import Mock

import pytest

from cutheal import Command, ConditionNotMet, ExternalProgram, LogLine, WaitTimeout
from cutheal.harness.cluster.systems.formation import NotYet
from cutheal.harness.machine.waits.waiting import wait_for
from tests.cluster.waiting.scripted import WITHIN_S

CAUSE = "error: NOPERM"
NOISE = "".join(f"{word}\n" for word in "abcdefghijklmnop")
"""These lines push the cause out of the end of a log."""


def append(node, text):
    with node.log.path.open("a") as file:
        file.write(text)


@pytest.fixture
def s2(roster, tmp_path):
    """A node that logs the cause 332 times at its first poll, and never responds."""
    for node in roster.nodes:
        node.log.path = tmp_path / f"{node.name}.log"
        append(node, "error: EARLIER\n" * 500)
    s2 = roster.node("s2")
    texts = iter(["".join(f"{number} {CAUSE}\n" for number in range(332)) + NOISE])
    s2.view_or_reason = lambda: append(s2, next(texts, "")) or "refused"
    return s2


def never_formed(node):
    raise NotYet(node.view_or_reason())


WAITS = {
    "ready": lambda waits, _: waits.wait_ready(within_s=WITHIN_S),
    "back": lambda waits, node: waits.wait_back(node, WITHIN_S),
    "step": lambda waits, node: waits.repeat_step("a system", lambda: never_formed(node), WITHIN_S),
}


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
def test_a_timeout_and_its_progress_quote_what_was_repeated_during_the_wait(roster, waits, s2, wait):
    on_progress = roster.node("s1").state.on_progress = s2.state.on_progress = Mock()
    with pytest.raises(ConditionNotMet) as caught:
        wait(waits, s2)
    for text in (str(caught.value), on_progress.call_args.args[0]):
        assert "332" in text
        assert text.count(CAUSE) == 1
        assert "EARLIER" not in text


def test_the_trouble_of_a_peer_is_quoted(roster, waits, s2):
    s1 = roster.node("s1")
    s1.view_or_reason = s2.view_or_reason
    with pytest.raises(ConditionNotMet, match=f"s2 .*332.*{CAUSE}"):
        waits.wait_back(s1, WITHIN_S)


def test_the_stacks_that_a_timeout_dumps_are_not_quoted(waits, s2):
    s2.lifecycle.dump_stacks = lambda: append(s2, "in wait_for_error\n" * 50)
    with pytest.raises(ConditionNotMet) as caught:
        waits.wait_back(s2, WITHIN_S)
    assert "wait_for_error" not in str(caught.value)


STUCK = f"while :; do echo '{CAUSE}\n{CAUSE}\n{CAUSE}\n{NOISE}'; sleep 0.2; done"
"""A real node's script. Its last lines never have the cause."""


def stuck_program(script=STUCK, **options):
    return ExternalProgram(Command(["sh", "-c", script]), ready=LogLine("^up$"), **options)


def error_that_has_the_cause(attempt, error_type):
    """Repeat an attempt with a short deadline, because a busy machine may not run the node in time."""

    def message():
        with pytest.raises(error_type) as caught:
            attempt()
        return str(caught.value)

    return wait_for("an error with the cause", message, lambda text: CAUSE in text, 60)


def test_a_node_that_others_start_after_is_quoted(cluster_factory):
    nodes = {"db": stuck_program(boot_real_s=0.5), "app": stuck_program(boot_real_s=0.5, after=["db"])}
    assert error_that_has_the_cause(lambda: cluster_factory(nodes=nodes), ConditionNotMet)


def test_a_node_that_does_not_return_from_a_restart_is_quoted(cluster_factory, monkeypatch):
    script = f"if mkdir begun; then echo up; exec sleep 600; fi; {STUCK}"
    (node,) = cluster_factory(program=stuck_program(script), nodes=1, time_scale=1).nodes
    monkeypatch.setattr("cutheal.harness.cluster.nodes.lifecycle.boot_timeout_s", lambda *_: 0.5)
    assert error_that_has_the_cause(node.restart, WaitTimeout)
