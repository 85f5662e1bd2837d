"""Decides whether systems that can do without network namespaces have to, on this machine."""

from collections.abc import Mapping

from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.protocol import Program, uses_netns
from cutheal.harness.programs.system import chosen_modes, leaves_mode_open

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def fall_back_to_proxies(nodes: Mapping[str, Program | DistributedSystem], speed: float | None) -> str | None:
    """Return why a cluster that would use namespaces has to run in proxy mode, or None if it need not.

    Raises:
        NamespacesUnavailable: It would have to, but something besides its systems needs namespaces.
    """
    if not any(map(leaves_mode_open, nodes.values())) or not all(chosen_modes(nodes)):
        return None
    from cutheal.harness.network.namespaces.hosts.unavailable import NamespacesUnavailable, namespace_problem  # noqa: PLC0415 - optional part

    problem = namespace_problem()
    if problem is None:
        return None
    for name, value in nodes.items():
        if uses_netns(value):
            need = f"{name} needs network namespaces; run it without netns=True if it can"
            raise NamespacesUnavailable(f"{need}, or allow them: {problem}")
    if speed is not None:
        raise NamespacesUnavailable(
            f"speed= needs network namespaces; leave it out, or allow them: {problem}"
        )
    return problem
