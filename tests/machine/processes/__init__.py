"""Tests of processes: how they start and end, and that none outlives its run."""
