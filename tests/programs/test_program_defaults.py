"""The time scale and the network mode that follow from a program."""

from dataclasses import replace
from functools import partial

import pytest

from cutheal import Command, ExternalProgram, Function, LogLine, Nodecore, Wsgi
from cutheal.harness.cluster.spec import ClusterSpec
from cutheal.harness.programs.protocol import uses_netns

IDLE = Command(["sh", "-c", "echo up; exec sleep 600"])
FORMS = [partial(Wsgi, print), partial(Function, print), partial(Command, ["true"])]


def test_external_program_uses_wall_clock_seconds_whatever_the_option_says(cluster_factory):
    cluster = cluster_factory(program=ExternalProgram(IDLE, ready=LogLine("up")), nodes=1)
    assert cluster.time_scale == 1


def test_time_scale_and_speed_override_the_default():
    program = ExternalProgram(replace(IDLE, netns=True))
    assert ClusterSpec(program=program, time_scale=0.1).time_scale == 0.1
    accelerated = ClusterSpec(program=program, speed=10)
    assert (accelerated.time_scale, accelerated.speed) == (None, 10)


@pytest.mark.parametrize("form", FORMS, ids=["wsgi", "function", "command"])
def test_the_launcher_decides_the_network_mode(form):
    assert uses_netns(ExternalProgram(form(netns=True)))
    assert not uses_netns(ExternalProgram(form()))


@pytest.mark.parametrize("netns", [True, False])
def test_a_custom_program_declares_its_network_mode(netns):
    assert uses_netns(type("Custom", (Nodecore,), {"netns": netns})()) is netns
