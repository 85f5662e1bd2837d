"""Tests of the reuse of a cluster by a later test."""
