"""Checks that the examples of the last release's manual pass, and that the data of every release opens."""

LAST_RELEASE = "d844c38e"
"""The commit of the last release. When you make a release, change it, and record the release:

    python -m tests.released.pages && python -m tests.released.members && python -m tests.released.recorder
"""
