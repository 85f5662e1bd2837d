"""Ctrl-C or a test's timeout at any moment of a node's stop or start blames no node, and leaks nothing."""

import gc
import os
import signal
import sys
from contextlib import suppress
from itertools import count

import pytest

from cutheal import Command, ExternalProgram, LogLine

STRIDE = int(os.environ.get("INTERRUPT_EVERY", "23"))
"""The distance between the calls at which an interrupt is tried."""

SLEEPER = ExternalProgram(Command(["sh", "-c", "echo up; exec sleep 600"]), ready=LogLine("up"))
INTERRUPTED_FILES = ("/cluster/nodes/", "/machine/launcher/", "/machine/processes/", "/machine/waits/")


def is_interrupted(action, at, interrupt):
    """Run an action, and interrupt it at one of its calls. Return False if it has made too few."""
    calls = count(1)

    def on_event(frame, event, _argument):
        is_counted = event == "call" and any(part in frame.f_code.co_filename for part in INTERRUPTED_FILES)
        if is_counted and next(calls) == at:
            interrupt()

    sys.setprofile(on_event)
    try:
        with suppress(KeyboardInterrupt, pytest.fail.Exception):
            action()
    finally:
        sys.setprofile(None)
    return next(calls) > at


def press_ctrl_c():
    signal.raise_signal(signal.SIGINT)


def time_out():
    pytest.fail("Timeout")


@pytest.mark.filterwarnings(
    "ignore::pytest.PytestUnraisableExceptionWarning"
)  # sockets that were just opened
@pytest.mark.cluster(program=SLEEPER, nodes=1)
@pytest.mark.parametrize(
    ("method", "interrupt"),
    [("kill", press_ctrl_c), ("terminate", press_ctrl_c), ("restart", press_ctrl_c), ("kill", time_out)],
)
def test_no_node_is_blamed_wherever_the_interrupt_arrives(cluster, method, interrupt):
    node = cluster["s1"]
    for at in count(1, STRIDE):
        if not is_interrupted(getattr(node, method), at, interrupt):
            break
        node.lifecycle.crashes.settle()
        node.restart()
        cluster.wait_ready(within_s=60)
        assert "crashed" not in [condition for _, condition in node.state.conditions], f"interrupted at {at}"
    gc.collect()  # A later test would otherwise get the warnings about those sockets.
    assert at > STRIDE
