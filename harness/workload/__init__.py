"""Concurrent clients that run operations against a system and record them in a history."""
