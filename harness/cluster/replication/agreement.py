"""Waits until the nodes agree on legal values and keep doing so, and fails the check otherwise."""

from collections.abc import Collection, Sequence

from cutheal.clock import monotonic
from cutheal.excerpt import join_words
from cutheal.harness.checkers import Value, Verdict, require
from cutheal.harness.checkers.eventual.checker import check_eventual, describe_value, legal_values_by_key
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.contents import Contents
from cutheal.harness.cluster.replication.failure import Moment, failure_with_lines, failure_with_stories
from cutheal.harness.cluster.replication.setting import CALL, Setting

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

HOLD_PER_FAULT = 1 / 3
"""The nodes have to keep agreeing for this fraction of a fault's duration. After a relapse, for all of it."""


def has_data_files(node: Node) -> bool:
    """Return whether anything is stored in a node's own directory."""
    try:
        return any(path.is_file() for path in node.data_dir.rglob("*"))
    except OSError:  # The node is removing a directory.
        return True


class Agreement:
    """One wait for some keys, which nothing changes meanwhile."""

    def __init__(self, setting: Setting, contents: Contents, keys: Collection[str], moment: Moment) -> None:
        self._setting = setting
        self._replicas = setting.replicas
        self._contents = contents
        self._keys = list(keys)
        self._moment = moment
        self._is_final = False
        self._began = monotonic()
        legal = legal_values_by_key(setting.recording.history())
        self._legal = {key: legal.get(key, [None]) for key in keys}

    def require_data_on(self, restarted: Sequence[Node]) -> None:
        """Raise ValueError if nodes that should be durable have all come back without any value."""
        setting, names = self._setting, [node.name for node in restarted]
        expected = [key for key in self._keys if None not in self._legal[key]]
        if not expected or self._contents.differences(only_data=True):
            return  # Some node has data, and reads must not repair the others.

        def may_have_data() -> bool:
            return any(self._replicas.read([key], names)[key] != dict.fromkeys(names) for key in expected)

        # A node that has files may still be loading them.
        within_real_s = setting.within_real_s if any(map(has_data_files, restarted)) else setting.for_real_s
        if not setting.happens("the restarted nodes to show their data", may_have_data, within_real_s):
            raise ValueError(
                f"{CALL}: {join_words(names)} started empty after a kill; if the store keeps its data only "
                "in memory, pass durable=False"
            )

    def reach(self, nodes: Collection[str] | None = None) -> None:
        """Wait until the nodes' contents agree, and all nodes, or these, return the same legal values."""
        pending = list(self._keys)
        differences: list[str] = []

        def have_agreed() -> bool:
            differences[:] = self._contents.differences()
            if not differences:
                pending[:] = self._replicas.unsettled(pending, self._legal, nodes, is_final=self._is_final)
            return not differences and not pending

        if not self._setting.happens("the nodes to agree", have_agreed, self._setting.within_real_s):
            self._examine("The nodes' own contents or states differ", differences)

    def hold(self) -> None:
        """Watch the nodes for a while. A late message may part them again, but not for good or over again."""
        setting = self._setting
        hold_real_s = HOLD_PER_FAULT * setting.for_real_s
        while relapse := self._watch(hold_real_s):
            if hold_real_s == setting.for_real_s and monotonic() > self._began + setting.within_real_s:
                self._examine("The nodes agree only for moments", relapse)
            self.reach()
            setting.note(f"the nodes agreed {self._moment.when}, but then differed again for a while")
            hold_real_s = setting.for_real_s

    def conclude(self) -> None:
        """Like `reach` and `hold`, with final reads, so that the history alone gives the same verdict."""
        self._is_final = True
        self.reach()
        self.hold()
        if check_eventual(self._setting.recording.history()).verdict is not Verdict.YES:
            self.reach()  # A read has failed during the hold.
            require(check_eventual(self._setting.recording.history()))
        self._setting.parts.waits.check_alive_now()

    def _watch(self, real_s: float) -> list[str]:
        """Return the first differences that show within some time."""
        contents = self._contents
        lines: list[str] = []

        def differ() -> bool:
            agreed = contents.digests
            lines[:] = contents.differences(only_data=True)
            if not lines and (contents.digests != agreed or not contents.covers_all_nodes):
                lines[:] = self._wrong_keys()
            return bool(lines)

        self._setting.happens("the nodes to differ again", differ, real_s)
        return lines

    def _wrong_keys(self) -> list[str]:
        def is_wrong(key: str, values: set[Value]) -> bool:
            return len(values) > 1 or not values <= set(self._legal[key])

        return [
            f"{key}: " + "; ".join(f"{node} has {describe_value(value)}" for node, value in shown.items())
            for key, shown in self._replicas.read(self._keys, is_final=self._is_final).items()
            if is_wrong(key, set(shown.values()))
        ]

    def _examine(self, problem: str, differences: Sequence[str]) -> None:
        """Raise the most telling failure. Return only if the last reads were slow, and are right by now."""
        setting = self._setting
        self._replicas.read(self._keys, is_final=True)
        setting.parts.waits.check_alive_now()
        history = setting.recording.history()
        conclusion = check_eventual(history)
        if conclusion.verdict is Verdict.NO:
            raise failure_with_stories(setting, history, conclusion.findings, self._moment, len(self._keys))
        if errors := self._replicas.errors:
            raise failure_with_lines(
                f"Reads fail on {join_words(list(errors))}", self._moment, errors.values()
            )
        if differences:
            remark = "The last reads of a client were correct, but a read can hide or repair a difference."
            raise failure_with_lines(problem, self._moment, differences, remark)
