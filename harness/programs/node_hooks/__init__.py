"""What runs inside a node that is written in Python. This directory is on the PYTHONPATH of a `Command`."""
