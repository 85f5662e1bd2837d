"""Runs tests as an ordinary user on a kernel with Yama, in a virtual machine: `python -m tests.yama`."""
