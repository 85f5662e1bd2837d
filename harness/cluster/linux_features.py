"""Refuses a cluster that needs Linux on another system, before anything is fetched or started."""

from collections.abc import Iterable

from cutheal.harness.machine.platforms import why_linux_is_needed
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.protocol import Program, Unsupported, names_of_container, ports_of, uses_netns

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def require_linux_if_needed(programs: Iterable[Program | DistributedSystem], *, has_disks: bool) -> None:
    """Check that this system can run the programs of a cluster.

    Raises:
        NamespacesUnavailable: One needs network namespaces.
        Unsupported: The cluster needs another feature of Linux.
    """
    if has_disks:
        _require_linux("disk=True")
    for program in programs:
        if isinstance(program, DistributedSystem):
            _require_linux(f"the system {program.name}")
        elif uses_netns(program):
            _require_namespaces("a container" if names_of_container(program) else "netns=True")
        elif port := max(ports_of(program).values(), default=0):
            _require_linux(f"the fixed port {port}")  # Each node would need a loopback address of its own.


def _require_linux(feature: str) -> None:
    if problem := why_linux_is_needed(feature):
        raise Unsupported(problem)


def _require_namespaces(feature: str) -> None:
    if problem := why_linux_is_needed(feature):
        from cutheal.harness.network.namespaces.hosts.unavailable import NamespacesUnavailable  # noqa: PLC0415 - an optional part

        raise NamespacesUnavailable(problem)
