"""Sends the connections of a process tree through a proxy, which records requests and injects faults.

`interceptor` is the entry point for the supervising process, and `records` has what it reports. `hooks` runs
in the test process and reports the call stack of each send.
"""
