"""Crash points: restarts all nodes from the files that they had at one instant of a recorded run.

`points.py` is what a test sees, and `run.py` does the work. The recording of each disk is in
`machine/disks/recording/`.
"""
