"""Tests the core by the rules of macOS: on a Mac, or on Linux under the simulation in `simulation/`."""
