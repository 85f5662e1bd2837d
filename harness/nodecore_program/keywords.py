"""Translates the two keywords of a cluster that concern only nodecore, `profile` and `cp`."""

from collections.abc import Mapping
from typing import Any

from cutheal.harness.nodecore_program.program import Nodecore
from cutheal.harness.nodecore_program.variants import PROFILES, default_profile, nodecore_variant
from cutheal.harness.programs.protocol import BadSpec, Capability, is_program

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def with_variant(keywords: Mapping[str, Any]) -> dict[str, Any]:
    """Return the keywords of a cluster with `variant` in place of those two. Raises BadSpec."""
    others = dict(keywords)
    profile, cp = others.pop("profile", None), others.pop("cp", False)
    if profile not in (*PROFILES, None):
        raise BadSpec(f"profile: expected 'documented' or 'corrected', got {profile!r}")
    if cp not in (True, False):  # this accepts 1 and 0 too
        raise BadSpec(f"cp: expected True or False, got {cp!r}")
    if isinstance(others.get("nodes"), Mapping):
        if cp or profile:
            given = "cp=True" if cp else f"profile={profile!r}"
            raise BadSpec(f"{given} has no effect on a ready-made system, or with nodes={{...}}")
        return others
    program = others.get("program", Nodecore())
    if not is_program(program):  # The spec says what is wrong with it.
        return others
    if profile and Capability.PROFILES not in program.capabilities:
        raise BadSpec(f"profile={profile!r}: {program.name} has no profiles")
    if cp and Capability.CP not in program.capabilities:
        raise BadSpec(f"cp=True: {program.name} has no CP protocol")
    if program.capabilities & {Capability.CP, Capability.PROFILES}:
        others["variant"] = nodecore_variant(profile or default_profile(others.get("config")), cp=bool(cp))
    return others
