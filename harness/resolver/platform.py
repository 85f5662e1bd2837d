"""Refuses a cluster that this operating system or machine cannot run, before anything is started."""

from collections.abc import Iterable, Sequence

from cutheal.harness.machine.platforms import why_linux_is_needed
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.protocol import Unsupported

# ruff: noqa: PLC0415 - namespace mode is an optional part

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def require_linux_if_needed(specs: Iterable[NodeSpec], systems: Iterable[DistributedSystem] = ()) -> None:
    """Check that this operating system can run some nodes and whole systems.

    Raises:
        NamespacesUnavailable: One needs network namespaces.
        Unsupported: One needs another feature of Linux.
    """
    for system in systems:
        require_linux(f"the system {system.name}")
    for spec in specs:
        if not spec.netns and (port := max(spec.ports.values(), default=0)):
            require_linux(f"the fixed port {port}")  # Each node would need a loopback address of its own.
        if spec.netns and (problem := why_linux_is_needed("a container" if spec.container else "netns=True")):
            raise _unavailable(problem)


def require_linux(feature: str) -> None:
    """Raise Unsupported for a feature, unless this is Linux."""
    if problem := why_linux_is_needed(feature):
        raise Unsupported(problem)


def namespace_problem() -> str | None:
    """Return why this machine allows no network namespaces, or None if it does."""
    from cutheal.harness.network.namespaces.hosts import unavailable

    return unavailable.namespace_problem()


def refuse_without_namespaces(problem: str, with_netns: Sequence[str], *, has_speed: bool) -> None:
    """Raise NamespacesUnavailable if anything keeps a cluster's systems from falling back to proxy mode."""
    if with_netns:
        need = f"{with_netns[0]} needs network namespaces; run it without netns=True if it can"
        raise _unavailable(f"{need}, or allow them: {problem}")
    if has_speed:
        raise _unavailable(f"speed= needs network namespaces; leave it out, or allow them: {problem}")


def _unavailable(message: str) -> Exception:
    from cutheal.harness.network.namespaces.hosts.unavailable import NamespacesUnavailable

    return NamespacesUnavailable(message)
