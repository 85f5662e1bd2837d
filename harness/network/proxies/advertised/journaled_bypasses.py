"""Learns from the journals of Python nodes about connections that are too short for the detector."""

from collections.abc import Collection
from pathlib import Path

from cutheal.atomic_write import write_atomically
from cutheal.harness.machine.logs.logs import LogFollower
from cutheal.harness.machine.processes import Launch
from cutheal.harness.network.proxies.advertised.bypass_detector import Barred, Bypass
from cutheal.harness.programs.node_hooks import entries_of
from cutheal.harness.programs.node_hooks._cutheal_journal import BARRED_SUFFIX, CONNECT, JOURNAL_VARIABLE


class JournaledBypasses:
    """Tells each node which addresses lead around a cut, and reads which of them it has connected to."""

    def __init__(self) -> None:
        self._journals: dict[str, tuple[str, LogFollower]] = {}
        self._barred: Barred = {}

    @property
    def names(self) -> Collection[str]:
        """The nodes that write a journal."""
        return self._journals.keys()

    def watch(self, launch: Launch) -> None:
        """Follow the journal of a process that is about to start, if it writes one."""
        if path := dict(launch.env).get(JOURNAL_VARIABLE):
            self._journals.setdefault(launch.name, (path, LogFollower(Path(path), None)))

    def take(self, barred: Barred) -> list[Bypass]:
        """Return the connections since the last call to addresses that were barred then, and still are."""
        earlier, self._barred = self._barred, barred
        bypasses = []
        for source, (path, journal) in list(self._journals.items()):
            before, now = earlier.get(source, {}), barred.get(source, {})
            used = {address for kind, address, _ in entries_of(journal.read()) if kind == CONNECT}
            used.intersection_update(before, now)
            bypasses += [Bypass(source, now[address], address) for address in sorted(used)]
            if now != before:
                write_atomically(Path(path + BARRED_SUFFIX), " ".join(now))
        return bypasses
