"""Readers for a node's resource use: CPU time, private memory and Prometheus counters."""

import time

import psutil

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.kernel import linux


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process in seconds, including that of threads that have exited.

    Linux keeps it to the nanosecond (clock_getcpuclockid(3)); /proc and psutil round it to 10 ms, which is
    more than a node uses in some periods.
    """
    if linux.LINUX:
        # Python does not wrap clock_getcpuclockid(), so this computes the clock ID as the kernel does.
        clock_id = (~pid << 3) | 2
        return time.clock_gettime(clock_id)
    times = psutil.Process(pid).cpu_times()
    return times.user + times.system


def private_memory_bytes(pid: int) -> int:
    """Return the private memory (USS) of a process. A forked node shares the rest with its launcher."""
    return int(psutil.Process(pid).memory_full_info().uss)


def read_counter(node: Node, counter: str) -> float:
    """Return a counter from `/metrics`, summed over all labels. The request costs the node some CPU time."""
    lines = node.api.metrics().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(f"{counter}_total"))
