"""Tests of the `cutheal` command line."""
