"""Tests of a single node: its crashes, its directory and its host."""
