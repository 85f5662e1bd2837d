"""The verdict of a drill, as pure functions of what was recorded. Start at `judgment.py`."""
