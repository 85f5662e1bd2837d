"""The steps from which rounds are made. Start at `stage.py`."""
