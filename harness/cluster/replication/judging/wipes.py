"""Finds the wipes that test nothing, because the data is elsewhere, or the empty node refuses to run.

A wipe removes only `node.data_dir`. An empty directory proves nothing, because a store in memory has one too,
and neither does a node that soon shows its old values, because it may have fetched them from its peers.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from cutheal.harness.checkers.eventual.checker import describe_value
from cutheal.harness.checkers.formatting import abbreviate
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.judging.check import Course
from cutheal.harness.cluster.replication.results import CannotGoOn, ResultBuilder
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.harness.cluster.replication.store.data_files import Files, describe_files
from cutheal.harness.cluster.shared_files import is_named_like_data
from cutheal.harness.cluster.waiting.waits import ConditionNotMet, NodeDied
from cutheal.harness.programs.node_hooks._cutheal_journal import LOG, READ, WRITE
from cutheal.harness.programs.protocol import View
from cutheal.outcomes.verdicts import Case
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt, printable

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

SEARCHED_BYTES = 4 << 20
"""A file is searched for the check's keys up to this distance from either of its ends."""

_NOT_EMPTIED = "no node was emptied, because the data is not in node.data_dir; keep each node's files there"
_PERHAPS_NOT_EMPTIED = "a wipe may have emptied nothing; keep each node's data in node.data_dir"


@contextmanager
def expecting_refusal(store: CheckedStore, course: Course, verdict: ResultBuilder) -> Iterator[None]:
    """Turn the error of a wiped node that exits or never gets ready into a gap, unless it has to refill."""
    try:
        yield
    except (NodeDied, ConditionNotMet) as error:
        is_exit = isinstance(error, NodeDied)
        failed = [node for node in store.nodes if not (node.is_running if is_exit else _is_ready(node))]
        if store.refills or not failed or any(node not in course.wiped for node in failed):
            raise
        verdict.failure = None
        verdict.observe(
            Case.UNSTATED_PROMISE,
            f"{failed[0].name} does not run after it has lost its data; pass refills=False if your store "
            "needs an operator for that, or refills=True if this is a bug",
            excerpt(str(error).partition("\n")[0], 2 * LINE_CHARS_MAX),
        )
        raise CannotGoOn from None


def _is_ready(node: Node) -> bool:
    view = node.lifecycle.outline_or_reason()
    return isinstance(view, View) and view.ready


class WipeAudit:
    """Collects that evidence during one check, and gives it to the verdict.

    A scenario with wipes calls `begin` first, `before_wipe` for each wipe, and `after_restart_of_all` when
    its data has survived that restart. Without `begin`, or if `begin` has found that files prove nothing for
    these nodes, the other two do nothing.
    """

    def __init__(self, store: CheckedStore, client: StoreClient, verdict: ResultBuilder) -> None:
        self._store = store
        self._client = client
        self._verdict = verdict
        self._first_files: dict[Node, Files] = {}
        """The files of each node at `begin`, or nothing if files are not examined."""
        self._are_directories_unused: bool | None = None
        """Whether the writes before the first wipe have left all directories alone. None until then."""

    def begin(self) -> None:
        """Remember the nodes' files, before a scenario with wipes writes anything."""
        nodes = self._store.nodes
        # Our own programs use their directories, and a wipe also removes a container's own files.
        if all(node.state.spec.is_users and not node.state.spec.container for node in nodes):
            self._first_files = {node: describe_files(node.data_dir) for node in nodes}

    def before_wipe(self, node: Node) -> None:
        """Examine the files of a node that is still running, and that is about to be killed and wiped."""
        if not self._first_files:
            return
        if self._are_directories_unused is None:
            self._are_directories_unused = not any(map(self._files_in_use, self._store.nodes))
        self._store.parts.deployment.node_warnings.look()
        files = node.lifecycle.journal.files
        elsewhere = [path for path in sorted(files[WRITE] - files[LOG]) if self._is_data_outside(node, path)]
        # A file that the node only writes may be an export or an audit trail.
        if loaded := [path for path in elsewhere if path in files[READ]]:
            self._verdict.observe(
                Case.OUTSIDE_STATE, _NOT_EMPTIED, f"{node.name} uses {printable(loaded[0])}"
            )
        elif elsewhere and not any(map(is_named_like_data, self._files_in_use(node))):
            evidence = f"{node.name} writes the keys to {printable(elsewhere[0])}"
            self._verdict.observe(Case.OUTSIDE_STATE, _PERHAPS_NOT_EMPTIED, evidence)

    def after_isolated_start(self, node: Node, with_values: Sequence[str]) -> None:
        """Read an earlier key on a wiped node that has had no contact with any other node since its start."""
        replicas = self._client.replicas
        for key, shown in replicas.read(with_values[:1], [node.name]).items():
            if shown.get(node.name) is not None and not replicas.do_clients_roam:
                self._verdict.observe(
                    Case.OUTSIDE_STATE,
                    _NOT_EMPTIED,
                    f"{node.name} showed {describe_value(shown[node.name])} for {abbreviate(key)} after its "
                    "wipe, while it was cut off from all other nodes",
                )

    def after_restart_of_all(self) -> None:
        """Draw the conclusion from the fact that the data has survived a kill of all nodes at once."""
        if self._are_directories_unused:
            evidence = "the writes changed no file there, and yet they survived a kill of all nodes"
            self._verdict.observe(Case.OUTSIDE_STATE, _NOT_EMPTIED, evidence)

    def _files_in_use(self, node: Node) -> list[str]:
        """Return the files in a node's directory that the scenario's writes may have gone to."""
        first = self._first_files[node]
        # A write through a memory mapping need not change the time of its file.
        return [
            path
            for path, status in describe_files(node.data_dir).items()
            if status != first.get(path) or self._has_key(path)
        ]

    def _is_data_outside(self, node: Node, path: str) -> bool:
        is_outside = not Path(path).is_relative_to(node.data_dir.resolve())
        return is_outside and is_named_like_data(path) and self._has_key(path)

    def _has_key(self, path: str) -> bool:
        return any(self._client.keys.are_named_in(block.decode("latin-1")) for block in _ends_of(Path(path)))


def _ends_of(path: Path) -> Iterable[bytes]:
    """Return the first and the last bytes of a regular file, or nothing if it cannot be read."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                head = file.read(SEARCHED_BYTES)
                file.seek(max(file.tell(), path.stat().st_size - SEARCHED_BYTES))
                return head, file.read(SEARCHED_BYTES)
    return ()
