"""Tests of deadlines, of `wait_for` and of its watchdog."""
