"""Looks for evidence that a check has not tested the replication, although it has found nothing wrong."""

from collections.abc import Iterable, Sequence
from itertools import permutations

from cutheal.harness.checkers import Operation
from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.formatting import abbreviate
from cutheal.harness.checkers.grouping import successful
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.results import ResultBuilder
from cutheal.harness.cluster.replication.rules.contents import Contents
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.cut import CutKind
from cutheal.harness.machine.kernel.linux import LINUX
from cutheal.outcomes.verdicts import Case
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt, join_words

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_NAMED_MAX = 3


def look_across_partition(
    check: Check, cuts: Iterable[ActiveCut], earlier_count: int, readers: Iterable[Node]
) -> None:
    """Read a new value on the far side of a partition. Nodes that show it do not depend on their links.

    Args:
        check: Its verdict gets the evidence.
        cuts: Those that were active before the operations in question.
        earlier_count: The number of operations before those.
        readers: The nodes that can be expected to respond.
    """
    client, sides = check.client, _sides(check.store, cuts)
    if len(set(sides.values())) == 1 or client.replicas.do_clients_roam:
        return
    writes = successful(client.history.operations_since(earlier_count), "write")
    new_writes = {(write.key, write.value): write for write in writes if _is_new_value(client, write)}
    lasting = [write for write in new_writes.values() if client.changes_of(write.key)[-1] == write]
    # One read on each node is enough, because shared storage shows every value. The stories' reads count too.
    for reader in (node.name for node in readers if node.is_running):
        far_keys = [str(write.key) for write in lasting if sides[write.node] != sides[reader]]
        client.replicas.read(far_keys[:1], [reader])
    for read in successful(client.history.operations_since(earlier_count), "read"):
        write = new_writes.get((read.key, read.result))
        if write and sides[write.node] != sides[read.node] and not client.replicas.do_clients_roam:
            check.verdict.observe(
                Case.OUTSIDE_STATE,
                "a new value crossed a partition; give each node its own storage, make the nodes use their "
                "links, and let your functions reach only the node that they are given",
                f"{read.node} showed {describe_value(read.result)} for {abbreviate(read.key)}, which was "
                f"written on {write.node} while the two were cut off from each other",
            )
            return


def _sides(store: CheckedStore, cuts: Iterable[ActiveCut]) -> dict[str, frozenset[str]]:
    """Return for each node those with which it can exchange anything, even indirectly or in one direction."""
    blackholes = (cut for cut in cuts if cut.ended is None and cut.cut.kind is CutKind.BLACKHOLE)
    blocked = {edge for cut in blackholes for edge in cut.edges}
    sides = {node.name: frozenset({node.name}) for node in store.parts.nodes}
    for source, target in set(permutations(sides, 2)) - blocked:
        joined = sides[source] | sides[target]
        sides.update(dict.fromkeys(joined, joined))
    return sides


def _is_new_value(client: StoreClient, write: Operation) -> bool:
    """Return whether no other change of the key has had this value, so that a read proves its arrival."""
    return sum(change.value == write.value for change in client.changes_of(write.key)) == 1


def account_for_cuts(verdict: ResultBuilder, rounds: Sequence[Sequence[ActiveCut]]) -> None:
    """Say which rounds have had no cut that met traffic. If none has had one, nothing was tested."""
    cuts = [cut for of_round in rounds for cut in of_round]
    if cuts and all(cut.had_no_effect for cut in cuts):
        described = join_words(list(dict.fromkeys(cut.description for cut in cuts)))
        verdict.observe(
            Case.IDLE_FAULT,
            "no cut met any traffic; make the nodes use their links, or raise for_s= above the interval of "
            "replication",
            described,
        )
        return
    for of_round in rounds:
        if any(cut.had_no_effect is False for cut in of_round):
            continue
        for cut in of_round:
            doubt = (
                "met no traffic" if cut.had_no_effect else f"may have met no traffic: {cut.why_not_counted}"
            )
            verdict.note_fact(f"{cut.description} {doubt}")


def account_for_comparisons(check: Check) -> None:
    """Say which nodes and which data the check has not really compared."""
    store, verdict, contents = check.store, check.verdict, check.contents
    if not contents.reflect_changes:
        _account_for_reads(check)
    if not store.choice.routes_by_key:
        _account_for_stand_ins(check)
    if contents.have_stood_still:
        verdict.observe(
            Case.DETAIL if store.choice.declared else Case.UNCHECKED_DATA,
            "data= or digest= never changed with the writes; make it cover the keys, or remove it",
        )
    if contents.filter.uncompared:
        verdict.observe(
            Case.UNCHECKED_DATA,
            "contents were not compared, because they kept changing; leave leases and clocks out of data=",
            _some(contents.filter.uncompared),
        )
    _account_for_earlier_data(verdict, contents, check.client.keys)
    deleted = [key for key, value in check.agreed.values.items() if value is None]
    if listed := [contents.entries_by_key[key] for key in deleted if key in contents.entries_by_key]:
        verdict.note_fact(
            "data= still lists deleted keys on all nodes, although reads find no value; if those entries are "
            "tombstones, leave them out of data=",
            excerpt(listed[0].removesuffix("; "), LINE_CHARS_MAX),
        )
    known = store.system.members if store.system and store.choice.declared else store.names
    if others := [node.name for node in store.parts.nodes if node.name not in known]:
        verdict.note_fact(
            f"not compared, because they do not seem to belong to the store: {join_words(others)}"
        )


def _account_for_earlier_data(verdict: ResultBuilder, contents: Contents, keys: Keys) -> None:
    """Report what has become of the data that the nodes had before the check."""
    differing = contents.filter.ignored - contents.filter.uncompared
    if differing := {entry for entry in differing if not keys.is_leftover(entry)}:
        verdict.observe(
            Case.DIFFERING_DATA,
            "the nodes' contents differed before the check's faults, and still do; if an entry is not meant "
            "to be replicated, leave it out of data=",
            _some(differing),
        )
    vanished, altered = contents.earlier.damage_in(contents.last_look)
    if vanished:
        verdict.observe(
            Case.CHANGED_DATA,
            "data that the nodes had before the check is gone from all of them; unless it has expired, the "
            "store has lost it",
            f"{len(vanished):,} of the entries of data=, namely {_some(vanished)}",
        )
    if altered:
        verdict.observe(
            Case.CHANGED_DATA,
            "data that the nodes had before the check has changed on all of them; if the store itself writes "
            "an entry, leave it out of data=",
            _some(altered),
            is_doubtful=True,
        )


def _account_for_reads(check: Check) -> None:
    """Report the nodes whose reads may reach another node. Without `data=`, those were not compared."""
    store, replicas = check.store, check.client.replicas
    sources = replicas.trace_reads(next(iter(check.agreed.values)))
    reached_by_client = [sources[node] | client.nodes_used for node, client in replicas.clients.items()]
    all_reached = set[str]().union(*reached_by_client)
    if len(all_reached) == 1 and all(reached_by_client):
        check.verdict.observe(
            Case.UNCHECKED_DATA,
            f"all functions reach {all_reached.pop()}, so no other node was compared; use the client that "
            "each function receives, pass a connect= that stays with its node, or give the program data=",
        )
        return
    # A node is confirmed if it was seen to answer its own client. One with a stand-in is known not to.
    unconfirmed = [node for node, answering in sources.items() if node not in answering]
    if unseen := [node for node in unconfirmed if node not in replicas.stand_ins]:
        # The test of a whole system cannot give it `data=`, and only Linux shows what a library in C does.
        check.verdict.observe(
            Case.UNCHECKED_DATA if LINUX and not store.system else Case.DETAIL,
            f"cutheal could not follow the reads of {join_words(unseen)}, so it cannot confirm that they "
            "reach their nodes; to be sure, give the program data=",
        )


def _account_for_stand_ins(check: Check) -> None:
    """Report the nodes whose reads another node has served."""
    store, replicas = check.store, check.client.replicas
    # A system's clients may get the addresses of helpers, such as sentinels, which the faults have then hit.
    serving = set(replicas.stand_ins.values()) - set(store.names)
    if store.system and (unhurt := sorted(serving.intersection(store.system.members))):
        check.verdict.observe(
            Case.UNCHECKED_DATA,
            f"the reads were served by {join_words(unhurt)}, which the check did not take for a node of the "
            "store; pass the nodes that hold data as nodes=, with a connect= that stays with its node",
        )
    for text in replicas.describe_stand_ins():
        check.verdict.observe(Case.DETAIL if check.contents.reflect_changes else Case.UNCHECKED_DATA, text)


def _some(entries: Iterable[str]) -> str:
    """Name the first few of some entries."""
    listed = sorted(entries)
    return join_words(listed[:_NAMED_MAX]) + (", among others" if listed[_NAMED_MAX:] else "")
