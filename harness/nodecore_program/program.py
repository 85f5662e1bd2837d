"""The built-in program, nodecore, which cutheal controls only through its command line and its HTTP API."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any, ClassVar

from cutheal.dependencies import require
from cutheal.harness.faults.node_links import Channel
from cutheal.harness.http.client import ApiError, Unreachable
from cutheal.harness.nodecore_program.client import IDENTITY_HEADER, NodeApi
from cutheal.harness.nodecore_program.state_view import full_view, outline_view
from cutheal.harness.nodecore_program.variants import CORRECTED, PROFILES, nodecore_variant
from cutheal.harness.programs.node_plan import Address, NodePlan
from cutheal.harness.programs.protocol import (
    ALL_CAPABILITIES,
    PROBE_PATH,
    Capability,
    Observed,
    ProgramError,
    Start,
    View,
)
from cutheal.harness.programs.variant import Variant
from cutheal.harness.programs.waitress_members import require_waitress_members

CALLS_PER_PAIR_S = 2 / 5
"""A node sends each other node a member report and a checksum verification every 5 scaled seconds."""

NAMESPACE_BOOT_REAL_S = 120.0
"""In a namespace, time can be accelerated, which does not make a node's start any quicker."""

RAFT_MODULES = ("cutheal.nodecore.raft.protocol",)
"""These are imported before the fork, because they take 0.1 s with `cryptography`."""


@dataclass(frozen=True, slots=True)
class Nodecore:
    """One node of the built-in service registry, which a cluster runs if it names no other program.

    These nodes are connected by proxies. `cutheal.systems.Nodecore` runs them in network namespaces.

    Example:
        cluster = cluster_factory(program=Nodecore(), nodes=5)

    """

    name: str = "nodecore"
    capabilities: frozenset[Capability] = ALL_CAPABILITIES
    has_peer_port: bool = True
    probe_path: str | None = PROBE_PATH
    ready_when: str = "to be loaded"
    boot_real_s: float | None = None
    calls_per_pair_s: float = CALLS_PER_PAIR_S
    no_answer: tuple[type[Exception], ...] = (ApiError, Unreachable)
    calls_all_it_sees: bool = True
    uses_only_links: ClassVar[bool] = True
    logs_timestamps: ClassVar[bool] = True
    follows_time_scale: ClassVar[bool] = True
    resets_quickly: ClassVar[bool] = True
    timeout_s: ClassVar[float] = 2.5
    """A member leaves the ring when one report to it has timed out, after these scaled seconds."""

    @property
    def variant(self) -> Variant:
        """How its nodes run unless their cluster has `profile=` or `cp=`."""
        return nodecore_variant(CORRECTED, cp=False)

    @staticmethod
    def in_namespace(
        *,
        port: int,
        profile: str,
        settings: Mapping[str, Any],
        python: str | None = None,
        version: str | None = None,
    ) -> Nodecore:
        """Return the program of a node that runs Raft, and has its own network namespace.

        Example:
            member = Nodecore.in_namespace(port=8848, profile="corrected", settings={"timings.verify_s": 10})

        Args:
            port: The port for clients.
            profile: `documented` or `corrected`.
            settings: Its timings and limits.
            python: The interpreter whose nodecore it runs. The default is this one's.
            version: The version that reports name.

        Raises:
            ProgramError: There is no such profile.
        """
        if profile not in PROFILES:
            raise ProgramError(f"Nodecore: profile: expected 'documented' or 'corrected', got {profile!r}")
        return _NamespaceNodecore(
            ports={"": port}, profile=profile, settings=settings, python=python, version=version
        )

    def start(self, plan: NodePlan) -> Start:
        """Return the process to fork for one node."""
        require("waitress", "prometheus-client", *(["cryptography"] if runs_raft(plan) else []))
        require_waitress_members()
        client_address = Address(plan.client_address)
        options = {
            "--name": plan.name,
            "--host": client_address.host,
            "--client-port": client_address.port,
            "--peer-port": plan.peer_port,
            "--address": plan.client_address,
            "--members-file": plan.members_file,
            "--time-scale": plan.time_scale,
            "--profile": plan.options.get("profile", CORRECTED),
            "--log-level": plan.log_level,
        }
        if plan.identity:
            options |= {"--identity-header": IDENTITY_HEADER, "--identity-value": plan.identity}
        argv = [f"{option}={value}" for option, value in options.items()]  # a value may begin with a dash
        if runs_raft(plan):
            argv += _raft_arguments(plan)
        for name, value in plan.config.items():
            argv += ["--set", f"{name}={value}"]
        for instance, link in plan.server_dial:
            argv += ["--probe-dial", f"{instance}={link}"]
        preload = RAFT_MODULES if runs_raft(plan) else ()
        return Start(entry="cutheal.nodecore.__main__:main", argv=tuple(argv), preload=preload)

    def connect(self, plan: NodePlan) -> NodeApi:
        """Return a client for the registry API of a node."""
        return NodeApi(f"http://{plan.address}", time_scale=plan.time_scale)

    def view(self, node: Observed) -> View:
        """Read a node's state from `GET /cutheal/state`."""
        return full_view(node.api.state(), runs_raft=runs_raft(node.plan))

    def outline(self, node: Observed) -> View:
        """Read a node's state without its data, which can be too large to send within the timeout."""
        return outline_view(node.api.state(data=False))

    def metrics(self, node: Observed) -> str:
        """Read a node's `/metrics` page."""
        return str(node.api.metrics())

    def set_draining(self, node: Observed, *, enabled: bool) -> None:
        """Make a node refuse all writes and send its pending changes at once, or end that."""
        parameters = {"enabled": "true" if enabled else "false"}
        node.api.ask("PUT", "/cutheal/drain", parameters, {IDENTITY_HEADER: node.plan.identity})

    def begin_again(self, node: Observed) -> str:
        """Reset a node with `POST /cutheal/reset`. Return "" when it is done, or the reason to retry."""
        try:
            node.api.call("POST", "/cutheal/reset", {}, headers={IDENTITY_HEADER: node.plan.identity})
        except ApiError as refusal:
            if refusal.status != HTTPStatus.SERVICE_UNAVAILABLE:
                raise
            return str(refusal)  # the node is still replicating
        return ""


@dataclass(frozen=True, slots=True)
class DefectiveNodecore(Nodecore):
    """nodecore with one of the deliberate bugs that `cutheal sensitivity` uses.

    Example:
        cluster = cluster_factory(program=DefectiveNodecore(defect="hides-one"))

    """

    defect: str = ""

    def start(self, plan: NodePlan) -> Start:
        """Return nodecore's process, with an entry point that first applies the bug."""
        start = Nodecore.start(self, plan)
        return replace(start, entry="cutheal.nodecore.defects:main", argv=(self.defect, *start.argv))


@dataclass(frozen=True, slots=True, kw_only=True)
class _NamespaceNodecore(Nodecore):
    """A node of the ready-made system. It has its own settings, so that an upgrade can change them."""

    ports: Mapping[str, int]
    profile: str
    settings: Mapping[str, Any]
    python: str | None
    version: str | None
    boot_real_s: float | None = NAMESPACE_BOOT_REAL_S
    capabilities: frozenset[Capability] = ALL_CAPABILITIES - {Capability.RESET}
    netns: ClassVar[bool] = True
    timeout_s: ClassVar[float] = 1.0
    """Searches choose their speed by this, and the nodes need CPU time for Raft too."""

    @property
    def variant(self) -> Variant:
        return nodecore_variant(self.profile, cp=True)

    def start(self, plan: NodePlan) -> Start:
        start = Nodecore.start(self, replace(plan, config=self.settings, options=self.variant.options))
        return (
            Start(argv=(self.python, "-E", "-P", "-m", "cutheal.nodecore", *start.argv))
            if self.python
            else start
        )


def runs_raft(plan: NodePlan) -> bool:
    """Return whether this is a nodecore node with Raft, whose address is then among `plan.ports`."""
    return bool(plan.options.get("cp"))


def _raft_arguments(plan: NodePlan) -> list[str]:
    arguments = ["--raft-port", str(Address(plan.ports[Channel.RAFT]).port), "--data-dir", plan.data_dir]
    for member, link in plan.port_dial.get(Channel.RAFT, ()):
        arguments += ["--raft-dial", f"{member}={link}"]
    if plan.is_added:
        arguments.append("--raft-join")
    if not plan.disk:
        arguments.append("--no-raft-sync")  # only a simulated disk can lose unsynced writes in a test
    return arguments
