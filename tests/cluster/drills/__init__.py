"""Tests of drills. Only those of the verdict need no server."""
