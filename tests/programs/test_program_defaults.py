"""The time scale that follows from a program."""

from cutheal import Command, ExternalProgram, LogLine

IDLE = Command(["sh", "-c", "echo up; exec sleep 600"])


def test_external_program_uses_wall_clock_seconds_whatever_the_option_says(cluster_factory):
    cluster = cluster_factory(program=ExternalProgram(IDLE, ready=LogLine("up")), nodes=1)
    assert cluster.time_scale == 1
