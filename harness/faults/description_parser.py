"""Derives the facts of a fault from its description, for files that have nothing else.

Those are Jepsen's histories, histories that are written by hand, and the histories and bundles of release 0.8
and earlier. The patterns match the wording of those releases, so never adapt them to today's messages.
"""

import re

from msgspec import structs

from cutheal.harness.faults.facts import FaultFacts, FaultKind, process_facts

INHERITED_SUFFIX = ", since before this test"
"""Follows the description of a fault that an earlier test injected."""

_SIDE = re.compile(r"\{([^{}]*)\}")
_NETWORK = re.compile(r"(?P<target>.*) \((?P<cut>[a-z_]+(?:\([\d,]*\))?)\)")
_PROCESS = re.compile(r"(\S+) (paused|killed|terminated|removed|crashed|without power)")
_POWER_LOSS = re.compile(r"(\S+) lost its power: (.*)")
_CORRUPTION = re.compile(r"the disk of (\S+) rotten: bits flipped at (.*)")
_TRUNCATION = re.compile(r"on the disk of (\S+) cut off at (.*)")
_DISK = re.compile(r"the disk of (\S+) (?:(full)|failing (fsync)|(\S+ ms) slower)")
_CLOCK = re.compile(r"the clock of (\S+) (.*)")


def fault_name(description: str) -> str:
    """Return a description without the remarks that were appended to it, such as ": met 7 packets"."""
    return description.removesuffix(INHERITED_SUFFIX).partition(": met ")[0]


def fault_facts(description: str) -> FaultFacts:
    """Parse a description such as "partition {s1, s2} | {s3} (blackhole)"."""
    name = fault_name(description)
    facts = _node_fault(name) or _disk_fault(name) or _network_fault(name)
    sides = tuple(tuple(node.strip() for node in side.split(",")) for side in _SIDE.findall(name))
    return structs.replace(facts, sides=sides)


def _node_fault(name: str) -> FaultFacts | None:
    if match := _PROCESS.fullmatch(name):
        return process_facts(match[1], match[2])
    if match := _POWER_LOSS.fullmatch(name):
        node, loss = match.groups()
        loses_data = not loss.startswith("nothing ")
        return FaultFacts(
            FaultKind.POWER_LOSS, (node,), detail=loss.partition(" (")[0], loses_data=loses_data
        )
    if match := _CLOCK.fullmatch(name):
        return FaultFacts(FaultKind.CLOCK, (match[1],), detail=match[2])
    return None


def _disk_fault(name: str) -> FaultFacts | None:
    if match := _CORRUPTION.fullmatch(name):
        return FaultFacts(FaultKind.CORRUPTION, (match[1],), detail=match[2])
    if match := _TRUNCATION.fullmatch(name):
        return FaultFacts(FaultKind.TRUNCATION, (match[1],), detail=match[2], loses_data=True)
    if match := _DISK.fullmatch(name):
        node, full, fsync, delay = match.groups()
        return FaultFacts(FaultKind.DISK, (node,), state=full or fsync or "slow", detail=delay)
    return None


def _network_fault(name: str) -> FaultFacts:
    match = _NETWORK.fullmatch(name)
    if match is None:
        # Any word may be the name of a node.
        return FaultFacts(FaultKind.OTHER, nodes=tuple(re.findall(r"[\w.-]+", name)))
    target, cut = match["target"], match["cut"]
    if target.startswith("partition "):
        return FaultFacts(FaultKind.PARTITION, cut=cut)
    if target.startswith("isolate "):
        return FaultFacts(FaultKind.ISOLATION, (target.removeprefix("isolate "),), cut=cut)
    if target.startswith("the link to "):
        return FaultFacts(FaultKind.LINK, link=target.removeprefix("the link to "), cut=cut)
    if one_way := re.fullmatch(r"cut (\S+) -> (\S+)", target):
        return FaultFacts(FaultKind.ONE_WAY, one_way.groups(), cut=cut)
    return FaultFacts(FaultKind.GRUDGE, cut=cut)
