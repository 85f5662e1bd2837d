"""The course of a replication check: a trial, two rounds of its scenario, further writes, and a restart."""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import cycle

from cutheal.excerpt import join_words
from cutheal.harness.checkers import Operation, Outcome
from cutheal.harness.checkers.grouping import group_map_operations, successful
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.agreement import has_data_files
from cutheal.harness.cluster.replication.failure import Moment
from cutheal.harness.cluster.replication.scenarios import RESTARTS, Scenario
from cutheal.harness.cluster.replication.stage import Change, Stage
from cutheal.harness.cluster.replication.stories import Case, Story
from cutheal.harness.cluster.replication.trial import try_functions
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class ReplicationCheck:
    """Runs one scenario. It is also a `Recorder`, which takes over the accounting of the scenario's cuts."""

    def __init__(self, stage: Stage, scenario: Scenario) -> None:
        self._stage = stage
        self._setting = stage.setting
        self._scenario = scenario
        self._cuts: list[ActiveFault] = []
        self._can_restart = all(set(RESTARTS) <= node.program.capabilities for node in stage.setting.nodes)

    def begin(self, fault: ActiveFault) -> None:
        """Make a cut without traffic a note in the result, and no error or warning of the test."""
        if fault.edges:
            fault.is_exempt = True
            self._cuts.append(fault)

    def follow(self, node: Node) -> None:
        """Ignore a new node."""

    def run(self) -> None:
        """Raise AssertionError unless the store is correct at every step."""
        stage, setting = self._stage, self._setting
        stage.contents.ignore_present_differences()
        try_functions(stage)
        if setting.promises.durable and self._can_restart and not any(map(has_data_files, setting.nodes)):
            self._restart()  # This shows at once whether the store is durable after all.

        leader, *others = self._by_rank()
        self._play_round(others[-1], creator=others[-1])
        leader, *others = self._by_rank()
        empties = self._scenario.wipes or (self._scenario.kills and not setting.promises.durable)
        self._play_round(others[0] if empties and self._spares(leader) else leader, creator=others[0])

        self._go_on()
        stage.agreement(list(setting.cases.by_key)).conclude()
        for note in setting.replicas.describe_stand_ins():
            setting.note(note)
        if ignored := sorted(stage.contents.ignored):
            listed = join_words(ignored[:3]) + (", among others" if ignored[3:] else "")
            setting.note(f"not compared, because the nodes' contents differed without any fault: {listed}")

    def _by_rank(self) -> list[Node]:
        """Return the leader, then the other nodes that take writes, and then the rest."""
        setting, leader = self._setting, None
        if len(setting.writers) > 1:
            with suppress(Unsupported):
                leader = setting.parts.waits.leader(among=setting.nodes)
        return sorted(setting.nodes, key=lambda node: (node is not leader, node.name not in setting.writers))

    def _spares(self, node: Node) -> bool:
        """Return whether a node has to keep its data, and say so in the result."""
        is_only_writer = [node.name] == list(self._setting.writers)
        if is_only_writer:
            self._setting.note(f"{node.name} was never emptied, because no other node takes writes")
        return is_only_writer

    def _play_round(self, target: Node, *, creator: Node) -> None:
        stage = self._stage
        stage.creator = creator.name
        stage.fault_periods.clear()
        self._cuts.clear()
        second, third, *_ = (node for node in self._by_rank() if node is not target)
        self._scenario.run(stage, target, second, third)
        self._account_for_round(target)
        stage.settle()
        stage.retire_bulk()

    def _account_for_round(self, target: Node) -> None:
        setting = self._setting
        history = setting.recording.history()
        outcomes = Counter(
            operation.outcome
            for operation in history.operations
            if operation.f != "read"
            for since, until in self._stage.fault_periods
            if since <= history.pace.real(operation.invoked_ns) / 1e9 <= until
        )
        setting.result.sent += outcomes.total()
        setting.result.acknowledged += outcomes[Outcome.OK]
        if not outcomes[Outcome.OK]:
            setting.note(f"no write was acknowledged during the fault of {target.name}")
        if all(cut.had_no_effect is not False for cut in self._cuts):
            for cut in self._cuts:
                doubt = (
                    "met no traffic"
                    if cut.had_no_effect
                    else f"may have met no traffic: {cut.why_not_counted}"
                )
                setting.note(f"{cut.description} {doubt}")

    def _go_on(self) -> None:
        """Damage can stay hidden until the next write, or the next start."""
        stage = self._stage
        rewritten, deleted, rewritten_later, _ = _quarters(stage.cases)
        earlier = stage.moment
        stage.moment = earlier._replace(when=f"with further writes, {earlier.when}")
        self._change_and_end_with_deletes(list(self._changes(rewritten, deleted)))
        if self._can_restart:
            self._restart()
            stage.moment = stage.moment._replace(when=f"with further writes, {stage.moment.when}")
        else:
            self._setting.note("the nodes were not restarted, because their program does not allow it")
        stage.change(list(self._changes(rewritten_later, rewritten)))

    def _changes(self, rewritten: Sequence[Case], deleted: Sequence[Case]) -> Iterator[Change]:
        writers = cycle(self._setting.writers)
        yield from ((next(writers), case.key, self._setting.cases.new_value()) for case in rewritten)
        subhistories = group_map_operations(self._setting.recording.history().operations)
        for case in deleted:
            loser = _losing_node(subhistories.get(case.key, ())) if case.story.is_conflict else None
            yield loser or next(writers), case.key, None

    def _change_and_end_with_deletes(self, changes: Sequence[Change]) -> None:
        """Make a delete the last change that each node takes, and the last that it receives.

        A counter that is rebuilt from values is then too low, and no later write takes the delete to disk.
        """
        stage, setting = self._stage, self._setting
        last = {node: setting.cases.new(Story("last-delete", is_new=True)) for node in setting.writers}
        stage.change([*changes, *((node, case.key, case.first_value) for node, case in last.items())]).reach()
        for node, case in last.items():
            stage.player.send(node, case.key, [None])
        stage.agreement([case.key for case in last.values()]).reach()

    def _restart(self) -> None:
        stage, setting = self._stage, self._setting
        if setting.promises.durable:
            stage.restart(*setting.nodes)
            stage.moment = Moment("after all nodes had restarted")
            stage.settle()
            return
        for node in reversed(setting.nodes):
            if not self._spares(node):
                stage.restart(node)
                stage.note_emptied(node)
                stage.settle(holds=False, only=node)


def _quarters(cases: Sequence[Case]) -> list[list[Case]]:
    """Deal the keys into four groups, so that each group has every story."""
    by_story = sorted(cases, key=lambda case: case.story.name)
    return [by_story[start::4] for start in range(4)]


def _losing_node(subhistory: Sequence[Operation]) -> str | None:
    """Return the node whose write has lost a conflict. Its delete has to remove both values."""
    winners = [read.result for read in successful(subhistory, "read")[-1:]]
    losers = [write.node for write in successful(subhistory, "write") if write.value not in winners]
    return losers[-1] if losers else None
