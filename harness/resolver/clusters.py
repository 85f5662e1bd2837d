"""`resolve` turns the arguments of a cluster into its plan, and `prepare` obtains what that plan needs."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.nodecore_program.program import Nodecore
from cutheal.harness.nodecore_program.variants import PROFILES, default_profile, nodecore_variant
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.plan.start_steps import start_steps
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.protocol import BadSpec, Capability, Program, describe_non_program, is_program
from cutheal.harness.resolver import platform
from cutheal.harness.resolver.mappings import Described, resolve_mapping, with_current_file
from cutheal.harness.resolver.nodes import resolve_node, with_ports
from cutheal.harness.resolver.settings import NODES_DEFAULT, builtin_number, check_count, check_settings

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Description = Program | DistributedSystem | Described
"""Anything that says what a cluster runs."""


def resolve(  # noqa: PLR0913 - the keywords of the `cluster` mark
    *,
    nodes: int | Described | None = None,
    program: Program | DistributedSystem | None = None,
    grow_to: int | None = None,
    cp: bool = False,
    profile: str | None = None,
    config: Mapping[str, object] | None = None,
    time_scale: float | None = None,
    speed: float | None = None,
    disk: bool = False,
    find_namespace_problem: Callable[[], str | None] = platform.namespace_problem,
) -> ClusterPlan:
    """Return the plan for the arguments of a `cluster` mark. No node is started, and nothing is downloaded.

    Raises:
        BadSpec: An argument is invalid, or does not fit the others.
        ProgramError: A description is invalid, or its server is not installed.
        Unsupported: The cluster needs Linux.
        NamespacesUnavailable: It needs namespaces, which this machine does not allow.
    """
    nodes, grow_to, time_scale, speed = map(builtin_number, (nodes, grow_to, time_scale, speed))
    config = {} if config is None else config
    if profile not in (*PROFILES, None):
        raise BadSpec(f"profile: expected 'documented' or 'corrected', got {profile!r}")
    if cp not in (True, False):  # This accepts 1 and 0 too.
        raise BadSpec(f"cp: expected True or False, got {cp!r}")
    template, problem = None, None
    if (described := _as_mapping(nodes, program)) is not None:
        if cp or profile:
            given = "cp=True" if cp else f"profile={profile!r}"
            raise BadSpec(f"{given} has no effect on a ready-made system, or with nodes={{...}}")
        described = {key: with_current_file(value) for key, value in described.items()}
        specs, problem = resolve_mapping(
            described, has_speed=speed is not None, find_namespace_problem=find_namespace_problem
        )
        is_netns = all(spec.netns for spec in specs.values())
        check_count("nodes", len(specs), minimum=1, netns=is_netns, is_of_mapping=True)
    else:
        template = _template(Nodecore() if program is None else program, config, profile, cp=bool(cp))
        specs = _copies(template, NODES_DEFAULT if nodes is None else nodes)
    if time_scale is None and speed is None:
        time_scale = template.default_time_scale if template else 1.0
    what_runs = (template.program, template.variant, len(specs)) if template else (described, problem)
    plan = ClusterPlan(
        nodes=specs,
        template=template,
        start_steps=start_steps(specs),
        grow_to=grow_to,
        time_scale=time_scale,
        speed=speed,
        config=config,
        disk=disk,
        namespace_problem=problem,
        origin=(what_runs, grow_to, time_scale, speed, config, disk),
    )
    check_settings(plan)
    return plan


def with_defaults(
    keywords: Mapping[str, Any], *, nodes: int | None, description: Callable[[], Description] | None = None
) -> dict[str, Any]:
    """Return the keywords for `resolve`, with a run's own defaults in place of absent values and of None.

    `description` loads what the run has named as its program. It is called only if the keywords name none.
    """
    given = {name: value for name, value in keywords.items() if value is not None}
    if description and "program" not in given and not isinstance(given.get("nodes"), Mapping):
        loaded = description()
        if not is_program(loaded):  # A system or a mapping has its own nodes.
            return given | {"nodes": loaded if isinstance(loaded, Mapping) else {"": loaded}}
        given["program"] = loaded
    return given if isinstance(given.get("program"), DistributedSystem) else {"nodes": nodes} | given


def prepare_systems(description: object, tell: Callable[[str], None]) -> None:
    """Let a whole system, or those in a mapping, obtain their servers. This has to precede `resolve`."""
    for value in description.values() if isinstance(description, Mapping) else [description]:
        if isinstance(value, DistributedSystem):
            prepare_system: Callable[..., object] = value.prepare  # It may be a coroutine function.
            resolve_awaitable(prepare_system(tell))


def prepare(plan: ClusterPlan, tell: Callable[[str], None]) -> ClusterPlan:
    """Pull or build the images of a plan's containers, and return the plan with the ports that they expose.

    Raises:
        NoContainers: An image could not be obtained.
    """
    for spec in {spec.family: spec for spec in plan.specs}.values():
        if spec.prepare:
            spec.prepare(tell)

    def completed(spec: NodeSpec) -> NodeSpec:
        return with_ports(spec) if spec.container else spec

    nodes = {name: completed(spec) for name, spec in plan.nodes.items()}
    return replace(plan, nodes=nodes, template=completed(plan.template) if plan.template else None)


def _as_mapping(nodes: int | Described | None, program: object) -> Described | None:
    """Return the programs and systems by name, or None for a number of nodes that all run one program."""
    if isinstance(program, DistributedSystem):
        if nodes is not None:
            example = f"{type(program).__name__}(nodes=5)"
            raise BadSpec(f"nodes cannot be combined with a system, which has its own: {example}")
        return {"": program}
    if not isinstance(nodes, Mapping):
        return None
    if program is not None:
        raise BadSpec("program cannot be combined with nodes={...}, which names the program of each node")
    return nodes


def _template(program: object, config: object, profile: str | None, *, cp: bool) -> NodeSpec:
    """Return what the nodes of one program are made from. `profile` and `cp` concern only nodecore."""
    if not is_program(program):
        raise BadSpec(f"program: {describe_non_program(program)}")
    if profile and Capability.PROFILES not in program.capabilities:
        raise BadSpec(f"profile={profile!r}: {program.name} has no profiles")
    if cp and Capability.CP not in program.capabilities:
        raise BadSpec(f"cp=True: {program.name} has no CP protocol")
    template = resolve_node("", program)
    platform.require_linux_if_needed([template])
    if program.capabilities & {Capability.CP, Capability.PROFILES}:
        return replace(template, variant=nodecore_variant(profile or default_profile(config), cp=cp))
    return template


def _copies(template: NodeSpec, count: Any) -> dict[str, NodeSpec]:
    check_count("nodes", count, minimum=1, netns=template.netns, is_of_mapping=False)
    names = (f"s{number}" for number in range(1, count + 1))
    return {name: replace(template, name=name) for name in names}
