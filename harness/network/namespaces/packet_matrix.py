"""The result of `cluster.links.matrix()` in namespace mode: the active cuts and their packet counts."""

from collections.abc import Iterator

from msgspec import Struct

from cutheal.harness.network.proxies.verification.matrix import format_table


class PairCounts(Struct, frozen=True, kw_only=True):
    """The active cuts from one host to another.

    Args:
        source: The host that sends.
        target: The host that receives.
        cuts: For each cut, such as "blackhole", the number of packets that it has affected so far.
    """

    source: str
    target: str
    cuts: dict[str, int]

    def __str__(self) -> str:
        return ", ".join(f"{cut} {packets}" for cut, packets in self.cuts.items()) or "ok"


class PacketMatrix(Struct, frozen=True):
    """The active cuts of every ordered pair of hosts, as counted by the switch. It prints as a table.

    Example:
        with cluster.cut("s1", "s2"):
            ...
            assert cluster.links.matrix().pair("s1", "s2").cuts["blackhole"] > 0
    """

    pairs: tuple[PairCounts, ...]

    def __iter__(self) -> Iterator[PairCounts]:
        return iter(self.pairs)

    def __str__(self) -> str:
        return "\n".join(self.lines())

    def pair(self, source: str, target: str) -> PairCounts:
        """Return the cuts from one host to another. Raises KeyError if there is no such pair."""
        for pair in self.pairs:
            if (pair.source, pair.target) == (source, target):
                return pair
        raise KeyError(f"the matrix has no entry for {source} -> {target}")

    def lines(self) -> list[str]:
        """Return a table with a row for each source and a column for each target."""
        names = list(dict.fromkeys(pair.source for pair in self.pairs))
        cells = {(pair.source, pair.target): str(pair) for pair in self.pairs}
        lines = format_table("packets", cells, names, names)
        if any(pair.cuts for pair in self.pairs):
            return [*lines, "each number counts the packets that a cut has affected; 0 means no traffic"]
        return lines
