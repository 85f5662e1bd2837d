"""Tests of the launcher, and of the ports, slots, logs and waits around it."""
