"""Tests of the engine of the sweep, with real processes under the seccomp filter."""
