"""Tests of nodecore's state machine, without I/O and in simulated time."""
