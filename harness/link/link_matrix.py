"""Describes the active rules of a link in the form of a cluster's connectivity matrix."""

import re

from msgspec import structs

from cutheal.harness.faults.cut import CutKind
from cutheal.harness.faults.effects import Effect, combine_effects
from cutheal.harness.faults.node_links import Channel
from cutheal.harness.link.address import format_address
from cutheal.harness.link.shared_link import SharedLink
from cutheal.harness.network.proxies.verification.expectations import expected_reading
from cutheal.harness.network.proxies.verification.matrix import Cell, Evidence, Matrix, RoundTrip, StepOutcome

_SILENT = RoundTrip(StepOutcome.SILENT, StepOutcome.SILENT, StepOutcome.SILENT)


def matrix_of(link: SharedLink) -> Matrix:
    """Return a matrix with one cell. Rules that select requests or flap are not part of it."""
    rules = [rule for rule in link.rules.values() if rule.selector is None and rule.flapping is None]
    kinds = {rule.cut.kind for rule in rules}
    effects = {effect for rule in rules for effect in rule.effects}
    if kinds & {CutKind.BLACKHOLE, CutKind.DROP}:
        effects |= {Effect.REQUESTS_LOST, Effect.REPLIES_LOST}
    reading = expected_reading(combine_effects(frozenset(effects)), Evidence.LINK_SERVER)
    if CutKind.DROP in kinds:
        reading = structs.replace(reading, new=_SILENT)
    if kinds & {CutKind.DROP, CutKind.HALF_OPEN}:
        reading = structs.replace(reading, existing=_SILENT)
    target = re.sub(r"[^\w.]+", "-", format_address(link.server))
    return Matrix((Cell("caller", target, Channel.CLIENT, reading),))
