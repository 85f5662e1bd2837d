"""Tests of a cluster's waits and of its convergence check, on real nodes and on scripted ones."""
