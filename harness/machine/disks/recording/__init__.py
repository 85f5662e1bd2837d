"""Records what a node does to its simulated disk, so that its files at any instant can be restored later.

A recording has *checkpoints*, which are copies of all files, and a log of the FUSE requests in between.
`replay.py` executes those requests again on a copy of a checkpoint, with the code that served them. The model
of ext4 therefore knows what was durable at each instant, too.

The test's process uses only `control.py` and `steps.py`. The rest runs in the disk's process.
"""
