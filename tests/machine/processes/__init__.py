"""Tests of the launcher, its processes, and the waits for them."""
