"""Checks that programs and examples written for earlier releases keep working."""

LAST_RELEASE = "76581f2e"
"""The commit of the last release. When you make a release, change it, and record what the release offers:

    python -m tests.released.pages && python -m tests.released.members
"""
