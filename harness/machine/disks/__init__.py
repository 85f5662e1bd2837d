"""Simulated disks: FUSE file systems that can lose power, fill up, slow down, fail to sync or be corrupted.

Each disk is a process (`server.py`) that passes file operations through to a *backing directory*. It also
keeps a model of what ext4 would have written to the drive so far (`ext4.py`). A power loss rolls the backing
directory back to that state. The test drives the process through `control.py`.
"""
