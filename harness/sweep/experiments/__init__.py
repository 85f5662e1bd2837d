"""Tries the faults at each call site, and repeats whatever looks like a bug."""
