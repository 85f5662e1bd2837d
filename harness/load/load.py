"""`Load`, the value of the `load` fixture."""

import hashlib
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, dataclass, field, replace
from itertools import count
from pathlib import Path
from typing import Any

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.load.load_client import LoadOperation
from cutheal.harness.load.load_directory import LoadDirectory
from cutheal.harness.load.load_plan import BadLoad, LoadPlan
from cutheal.harness.load.load_result import LoadResult
from cutheal.harness.load.running_load import RunningLoad, XdistWorkers
from cutheal.harness.load.sample_merge import read_result

__tracebackhide__ = True  # an error is shown at the test's own line; --full-trace shows these frames too

_DIRECTORY_NAME_CHARS = 16


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadMark:
    """The arguments of a test's `load` mark."""

    plan: LoadPlan = field(default_factory=LoadPlan)
    operation: LoadOperation | None = None
    is_spread: bool = False


class Load:
    """Generates load on a cluster while the test injects faults, and measures latency and errors.

    Example:
        with load.run(lambda client: client.api.get("/health"), clients=8) as running:
            with cluster.isolate("s1"):
                running.wait_done(100, within_s=60)
        assert load.result.latency_ms(99) < 50
    """

    def __init__(
        self,
        *,
        test: str,
        directory: Path,
        mark: LoadMark,
        cluster: Callable[[], Cluster],
        workers: XdistWorkers,
    ) -> None:
        self._test = test
        self._directory = directory
        self._mark = mark
        self._default_cluster = cluster
        self._workers = workers if mark.is_spread else replace(workers, others=lambda: ())
        self._numbers = count(1)
        self.results: list[LoadResult] = []
        """The results of all loads that this test has run, in order."""

    @property
    def result(self) -> LoadResult:
        """The result of the last load whose block has ended.

        Raises:
            BadLoad: No load has ended yet.
        """
        if not self.results:
            raise BadLoad("load.result: no load has ended yet; read it after the `with load.run(...)` block")
        return self.results[-1]

    def run(
        self,
        operation: LoadOperation | None = None,
        *,
        against: Cluster | None = None,
        nodes: Sequence[Node | str] | None = None,
        lasting_s: float | None = None,
        **changed: Any,
    ) -> AbstractContextManager[RunningLoad]:
        """Send load for the duration of a `with` block, in which the test can inject faults and wait.

        Example:
            with load.run(lambda client: client.api.get("/"), rate_per_real_s=100, lasting_s=5):
                cluster["s1"].kill()

        Args:
            operation: A function or coroutine function that each client calls repeatedly with its
                `LoadClient`. The default is the one in the mark. An error response, an `OSError` or an
                `AssertionError` counts as a failed call. Any other exception is a bug in the test, and is
                raised at the end of the block.
            against: The cluster. The default is the `cluster` fixture.
            nodes: The nodes that the clients are assigned to, or the key of a system. The default is all.
            lasting_s: The minimum duration, in the cluster's seconds. A shorter block waits for the rest.
            changed: Overrides for the mark's `clients`, `rate_per_real_s`, `arrivals` and `seed`.

        Raises:
            BadLoad: An argument is invalid, or a spread load has no operation in its mark.
        """
        plan = self._plan_with(changed)
        checked_operation = self._choose_operation(operation)
        cluster = against or self._default_cluster()
        return self._running(cluster, _targets(cluster, nodes), plan, checked_operation, lasting_s)

    @contextmanager
    def _running(
        self,
        cluster: Cluster,
        nodes: Sequence[Node],
        plan: LoadPlan,
        operation: LoadOperation,
        lasting_s: float | None,
    ) -> Iterator[RunningLoad]:
        directory = self._announce(cluster, nodes, plan)
        running = RunningLoad(cluster, nodes, plan, operation, directory, self._workers)
        try:
            running.await_others()
            yield running
            if lasting_s is not None:
                running.go_on(lasting_s=lasting_s, since=running.begin)
        except KeyboardInterrupt:
            running.abandon()
            raise
        except BaseException as block_error:
            self._end(running, directory, block_error)
            raise
        self._end(running, directory)

    def _end(
        self, running: RunningLoad, directory: LoadDirectory, block_error: BaseException | None = None
    ) -> None:
        """End the load. If the block has raised already, an error of the load becomes a note on that."""
        try:
            running.end()
        except BaseException as load_error:
            if block_error is None:
                raise
            if load_error is not block_error:
                block_error.add_note(f"and the load raised {type(load_error).__name__}: {load_error}")
        finally:
            self.results.append(read_result(directory))

    def _plan_with(self, overrides: dict[str, Any]) -> LoadPlan:
        defaults = asdict(self._mark.plan)
        for name in overrides:
            if name not in defaults:
                raise BadLoad(f"load.run has no argument {name}=; it accepts {', '.join(defaults)}")
        return LoadPlan(**(defaults | overrides))

    def _choose_operation(self, given: LoadOperation | None) -> LoadOperation:
        if self._mark.is_spread and given is not None:
            raise BadLoad(
                "other workers cannot see an operation that is passed to load.run; put it into the mark: "
                "@pytest.mark.load(operation, spread=True)"
            )
        operation = given or self._mark.operation
        if operation is None:
            raise BadLoad("load.run needs an operation, such as load.run(lambda client: client.api.get('/'))")
        if not callable(operation):
            raise BadLoad(f"load.run: expected a function that takes a client, got {operation!r}")
        return operation

    def _announce(self, cluster: Cluster, nodes: Sequence[Node], plan: LoadPlan) -> LoadDirectory:
        number = next(self._numbers)
        title = self._test if number == 1 else f"{self._test} #{number}"
        digest = hashlib.sha256(f"{self._workers.own_name} {title}".encode()).hexdigest()
        directory = LoadDirectory(self._directory / digest[:_DIRECTORY_NAME_CHARS])
        targets = {} if nodes == cluster.nodes else {"targets": ", ".join(node.name for node in nodes)}
        directory.announce(
            {
                "test": title,
                "nodeid": self._test,
                "worker": self._workers.own_name,
                "pid": os.getpid(),
                "called": monotonic(),
                "spread": self._mark.is_spread,
                "plan": asdict(plan),
                "program": cluster.program.name,
                "nodes": [node.plan.to_json() for node in nodes],
                "conditions": self._conditions(cluster, plan) | targets,
            }
        )
        return directory

    def _conditions(self, cluster: Cluster, plan: LoadPlan) -> dict[str, Any]:
        """Return what must be equal, besides the machine, for two loads to be comparable."""
        first_node = cluster.nodes[0].plan
        # Earlier releases stored no speed, and their results must stay comparable with those at speed 1.
        speed = {} if cluster.pace.speed == 1 else {"speed": cluster.pace.speed}
        return speed | {
            "program": cluster.program.name,
            "nodes": len(cluster.nodes),
            "cp": first_node.options.get("cp", False),
            "profile": first_node.options.get("profile", "documented"),
            "config": str(dict(first_node.config)),
            "time scale": cluster.time_scale,
            "links": cluster.links.title,
            "clients": plan.clients,
            "rate_per_real_s": plan.rate_per_real_s,
            "arrivals": plan.arrivals if plan.is_open else "closed loop",
            "spread": self._mark.is_spread,
            "workers": self._workers.count,
        }


def _targets(cluster: Cluster, nodes: Sequence[Node | str] | None) -> list[Node]:
    if nodes is None:
        return cluster.nodes
    if isinstance(nodes, str | Node) or not nodes:
        raise BadLoad(f"load.run: nodes: expected a list such as [{cluster.nodes[0].name!r}], got {nodes!r}")
    try:
        return cluster.parts.deployment.nodes_for_clients(nodes)
    except ValueError as error:
        raise BadLoad(f"load.run: nodes: {error}") from None
