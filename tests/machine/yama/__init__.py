"""Runs tests as an ordinary user on a kernel with Yama, in a virtual machine.

Run it with `python -m tests.machine.yama`.
"""
