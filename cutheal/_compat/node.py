"""The members that `Node` had in releases up to 0.7, although only cutheal itself had a use for them."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, cast

from cutheal.harness.cluster.nodes import addresses
from cutheal.harness.cluster.nodes.faults import NodeFaults
from cutheal.harness.cluster.nodes.lifecycle import NodeLifecycle
from cutheal.harness.cluster.nodes.state import NodeState
from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.machine.processes import Exit, Launch, Process
from cutheal.harness.machine.processes.launch_spec import NamespaceSpec

if TYPE_CHECKING:
    from cutheal.harness.cluster.nodes.node import Node


class NodeAliases:
    """A base class of `Node`."""

    state: NodeState
    lifecycle: NodeLifecycle
    injector: NodeFaults

    @property
    def power_seeds(self) -> list[int | None]:
        return self.state.power_seeds

    @property
    def tell(self) -> Callable[[str], None]:
        return self.state.on_progress

    @tell.setter
    def tell(self, on_progress: Callable[[str], None]) -> None:
        self.state.on_progress = on_progress

    def begin_again(self, mark: Mark) -> None:
        self.lifecycle.reset_for_reuse(mark)

    def begin_to_lose_power(self) -> None:
        self.injector.freeze()

    def check_cut(self, cut: str, *, concerns: bool) -> None:
        addresses.check_cut(self.state, cut, concerns=concerns)

    def check_disk(self) -> None:
        self.lifecycle.check_disk()

    def check_power(self, seed: int | None) -> None:
        self.injector.check_power(seed)

    def crashed(self) -> Exit | None:
        return self.lifecycle.crashes.take()

    def dial_instances(self, links: tuple[tuple[str, str], ...]) -> None:
        self.state.plan = replace(self.state.plan, server_dial=links)
        if self.state.is_running:
            cast("Node", self).api.dial_instances(dict(links), self.state.plan.identity)

    def dump_stacks(self) -> None:
        self.lifecycle.dump_stacks()

    def forget(self) -> None:
        self.state.clear_history()

    def found_ready(self) -> str:
        return self.lifecycle.on_ready()

    def launch(self) -> Launch:
        return self.lifecycle.launch()

    def misplaced(self) -> str:
        return addresses.wrong_address_hint(self.state)

    def removed(self) -> None:
        self.lifecycle.retire()

    def restore_data(self, copy: Path) -> None:
        self.lifecycle.restore_data(copy)

    def started(self, process: Process) -> None:
        self.lifecycle.adopt_process(process)

    def with_disk(self, home: NamespaceSpec) -> tuple[NamespaceSpec, tuple[str, ...]]:
        return self.lifecycle.share_disk(home)
