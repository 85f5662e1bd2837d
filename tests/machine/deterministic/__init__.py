"""Tests of deterministic runs: building the kernel, and running programs and pytest in it."""
