"""Tests of the history checkers, which need no cluster."""
