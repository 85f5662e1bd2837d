"""Decides whether the store is right, and explains a failure or a gap. Start at `agreement.py`."""
