"""Plays the stories on a real cluster, and compares all nodes with what the clients were told."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import cycle
from threading import Event

import pytest

from cutheal import Cluster, ConditionNotMet, Node
from cutheal.harness.nodecore_program.ownership import owner_of
from tests.inconclusive import require_situation
from tests.integration.oracle.case import Case, DocumentedCase
from tests.integration.oracle.contents import Contents, parse_contents
from tests.integration.oracle.observers import Subscriber, Watcher
from tests.integration.oracle.operations import Operation, Read, Register, service_query
from tests.integration.oracle.stories import EPHEMERAL_STORIES, PERSISTENT_STORIES, Story
from tests.integration.profiles import DOCUMENTED
from tests.integration.timing import (
    HEAL_WITHIN_S,
    NEVER_S,
    NO_EXPIRY,
    NO_HEALTH_CHECKS,
    SETTLE_S,
    STEADY_FORWARDS,
    STEADY_RING,
)

__tracebackhide__ = True

CLIENTS = 8
"""A node forwards this many requests at once, and refuses further ones."""

CASES_SHOWN = 3

SETTINGS = {
    **STEADY_RING,
    **STEADY_FORWARDS,
    # Only the stories change the data.
    **NO_EXPIRY,
    **NO_HEALTH_CHECKS,
    # The subscriber does not renew its subscriptions.
    "timings.push_cache_s": NEVER_S,
    # The stories fill several batches.
    "limits.sync_batch_keys_max": 20,
}


def oracle_cluster(config: Mapping[str, object] | None = None, **keywords: object) -> pytest.MarkDecorator:
    """Return the `cluster` mark that the `oracle` fixture needs. With `cp=True`, the data is persistent."""
    return pytest.mark.cluster(config={**SETTINGS, **(config or {})}, time_scale=0.1, **keywords)


class RegistryOracle:
    """Prepare cases while the cluster is whole, play them during a fault, and check them after the heal."""

    def __init__(self, cluster: Cluster) -> None:
        options = cluster.nodes[0].plan.options
        self._cluster = cluster
        self._is_ephemeral = not options["cp"]
        self._case_type = DocumentedCase if self._is_ephemeral and options["profile"] == DOCUMENTED else Case
        self._stories = EPHEMERAL_STORIES if self._is_ephemeral else PERSISTENT_STORIES
        self._scopes = cycle([("public", "DEFAULT_GROUP"), ("dev", "DEFAULT_GROUP"), ("public", "shop")])
        self._cases: list[Case] = []
        self._watcher = Watcher(cluster, "services" if self._is_ephemeral else "persistent")
        self._subscriber = Subscriber()

    @contextmanager
    def observing(self) -> Iterator[None]:
        """Run the watcher and the subscriber during the block."""
        stop = Event()
        with ThreadPoolExecutor() as threads:
            running = [threads.submit(observer.run, stop) for observer in (self._watcher, self._subscriber)]
            try:
                yield
            finally:
                stop.set()
        for observer in running:
            observer.result()

    def prepare(
        self,
        through: Node,
        elsewhere: Node,
        *,
        owner: Node | None = None,
        ring: Sequence[Node] | None = None,
        stories: Sequence[Story] | None = None,
    ) -> list[Case]:
        """Create a service for each story, and wait until all nodes hold its initial instances.

        Args:
            through: The node that receives the stories.
            elsewhere: The node that receives the last operation of a story that involves two nodes.
            owner: The owner of the services. The default is `through`.
            ring: The healthy nodes among which it is the owner. The default is all nodes.
            stories: The default is all stories.
        """
        cases = []
        for number, story in enumerate(stories or self._stories, start=len(self._cases)):
            namespace, group = next(self._scopes)
            name = self._cluster.service_owned_by(owner or through, ring, prefix=f"{group}@@case{number}-")
            cases.append(
                self._case_type(f"{namespace}##{name}", story, through, elsewhere, self._is_ephemeral)
            )
        self._cases += cases
        self.register_initial_instances(cases)
        for case, node in zip(cases, cycle(self._cluster.nodes[::-1])):
            case.log.clear()
            self._subscriber.subscribe(node, case.service)
        return cases

    def prepare_side(self, side: Sequence[Node], elsewhere: Node | None = None) -> list[Case]:
        """Prepare every story twice for a group of nodes that will be on its own.

        A node receives each story once as the owner, and once as a node that forwards to the owner. A lone
        node owns everything, so its second role is that of the successor of `elsewhere`.
        """
        first, last = side[0], side[-1]
        elsewhere = elsewhere or last
        if first is last:
            return self.prepare(first, elsewhere) + self.prepare(first, elsewhere, owner=elsewhere)
        as_owner = self.prepare(first, elsewhere, ring=side)
        return as_owner + self.prepare(first, elsewhere, owner=last, ring=side)

    def register_initial_instances(self, cases: Sequence[Case]) -> None:
        """Register the instances with which the stories begin, and wait until all nodes hold them."""

        def register(case: Case) -> None:
            # A forward that times out may still be executed later, in the middle of the story.
            node = self._owner_of(case) if self._is_ephemeral else case.through
            for entry in case.story.initial:
                self._send_until_served(case, node, Register(entry))

        _for_each(cases, register)
        self._wait_for_agreement(cases)

    def play(self, cases: Sequence[Case]) -> None:
        """Play the stories to their ends. Like a real client, this retries while a node is unavailable."""

        def play_one(case: Case) -> None:
            for node, operation in case.steps:
                self._send_until_served(case, node, operation)

        _for_each(cases, play_one)

    def attempt(self, cases: Sequence[Case]) -> None:
        """Play each story up to its first operation that the node cannot serve. There has to be one."""
        interrupted = []

        def attempt_one(case: Case) -> None:
            if not all(case.send(node, operation) for node, operation in case.steps):
                interrupted.append(case)

        _for_each(cases, attempt_one)
        require_situation(interrupted, "a node cannot serve a request")

    def assert_unavailable(self, cases: Sequence[Case]) -> None:
        """Send the first write of each story at once, and require that none of them is acknowledged."""

        def attempt_one(case: Case) -> None:
            before = case.expectation.possible
            # An invalid request is rejected without a majority too, but it changes nothing.
            if case.send(*case.steps[0]) and case.expectation.possible != before:
                raise AssertionError(case.explain("a write was acknowledged without a majority"))

        _for_each(cases, attempt_one, clients=len(cases))

    def assert_unreadable(self, cases: Sequence[Case], node: Node) -> None:
        """Require that a node serves no linearizable read, because it cannot know what is current."""

        def read(case: Case) -> None:
            if case.send(node, Read("a")):
                raise AssertionError(case.explain("a read was served without a majority"))

        _for_each(cases[:CLIENTS], read)

    def read(self, cases: Sequence[Case], node: Node) -> None:
        """Check a linearizable read of each case through a node, which may still be catching up."""
        _for_each(cases, lambda case: self._send_until_served(case, node, Read("a")))

    def wait_held(self, cases: Sequence[Case], by: Sequence[Node]) -> None:
        """Wait until some nodes hold, list and push the outcome of the stories sent only to them."""
        theirs = [case for case in cases if all(node in by for node, _ in case.steps)]
        assert theirs, "no story was sent only to these nodes"
        self._wait_until_no(lambda: self._differences(theirs, by) or self._wrong_pushes(theirs, by))
        self._wait_until_no(lambda: _wrong_lists(theirs, by))

    def wait_executed(self, cases: Sequence[Case], node: Node) -> None:
        """Require that a node executes some of the writes whose clients got no result."""

        def has_changed() -> bool:
            services = self._watcher.read(node)
            return any(
                parse_contents(services.get(case.service)) not in (None, case.story.initial) for case in cases
            )

        with suppress(ConditionNotMet):
            self._cluster.wait_until(has_changed, True, within_s=SETTLE_S)
        require_situation(has_changed(), f"{node.name} executes a write without its client's knowledge")

    def wait_all_held(self, by: Sequence[Node]) -> None:
        """Wait until some nodes hold the outcome of all stories."""
        self._wait_until_no(lambda: self._differences(self._cases, by))

    def assert_held(self, by: Sequence[Node]) -> None:
        """Require that some nodes hold the outcome of all stories at this very moment."""
        _fail_on(self._differences(self._cases, by))

    def check(self, *, drained: bool = True) -> None:
        """Check a healed cluster: what the nodes hold, list and push, and that no node has ever gone back.

        With `drained=False`, the nodes may still have changes that they have not sent.
        """
        nodes = self._cluster.nodes
        self.wait_all_held(by=nodes)
        if drained:
            self._cluster.wait_converged(within_s=HEAL_WITHIN_S)
        self._wait_for_agreement(self._cases)
        if self._is_ephemeral:
            self._cluster.run_for(SETTLE_S)  # The deletes have to outlast their tombstones.
        self._wait_until_no(lambda: self._wrong_pushes(self._cases, nodes))
        self.assert_held(by=nodes)
        _fail_on(_wrong_lists(self._cases, nodes))
        _fail_on(self._steps_back())
        self._watcher.require_evidence()

    def _owner_of(self, case: Case) -> Node:
        """Return the owner of a case's service while the cluster is whole."""
        nodes = {node.address: node for node in self._cluster.nodes}
        _namespace, name = case.service.split("##")
        return nodes[owner_of(name, list(nodes))]

    def _send_until_served(self, case: Case, node: Node, operation: Operation) -> None:
        def unavailability() -> list[str]:
            return [] if case.send(node, operation) else [case.explain(f"{node.name} stays unavailable")]

        if unavailability():
            self._wait_until_no(unavailability)

    def _wait_for_agreement(self, cases: Sequence[Case]) -> None:
        self._wait_until_no(lambda: self._differences(cases, self._cluster.nodes))
        services = self._watcher.read(self._cluster.nodes[0])
        for case in cases:
            contents = parse_contents(services.get(case.service))
            if contents in case.expectation.possible:
                case.on_agreement(contents)

    def _wait_until_no(self, find_problems: Callable[[], list[str]]) -> None:
        def count_problems() -> int:
            problems = find_problems()
            if problems:
                self._cluster.run_for(1)  # Each poll reads all data, so a faster one would starve the nodes.
            return len(problems)

        try:
            self._cluster.wait_until(count_problems, 0, within_s=HEAL_WITHIN_S)
        except ConditionNotMet:
            _fail_on(find_problems())  # The wait's own message would list every service of every node.

    def _differences(self, cases: Sequence[Case], nodes: Sequence[Node]) -> list[str]:
        services = {node.name: self._watcher.read(node) for node in nodes}
        unknown = set().union(*services.values()) - {case.service for case in self._cases}
        problems = [f"{service}: no client has written this service" for service in sorted(unknown)]
        for case in cases:
            held = {f"{name} holds": parse_contents(own.get(case.service)) for name, own in services.items()}
            distinct = set(held.values())
            if len(distinct) > 1:
                problems.append(case.explain("the nodes disagree", held))
            elif not distinct <= case.expectation.possible:
                problems.append(case.explain("the nodes agree on the wrong instances", held))
        return problems

    def _wrong_pushes(self, cases: Sequence[Case], nodes: Sequence[Node]) -> list[str]:
        return _wrong_for_clients({case: self._subscriber.last_push(case.service, nodes) for case in cases})

    def _steps_back(self) -> list[str]:
        problems = []
        for case in self._cases:
            for name, seen in self._watcher.changes_of(case.service):
                if instances := case.expectation.out_of_order(seen):
                    held = {f"{name}, change {number}": contents for number, contents in enumerate(seen, 1)}
                    problems.append(case.explain(f"{name} showed a wrong or outdated {instances[0]}", held))
        return problems


def _wrong_lists(cases: Sequence[Case], nodes: Sequence[Node]) -> list[str]:
    lists = {}
    for case, node in zip(cases, cycle(nodes)):
        hosts = node.api.read("/nacos/v1/ns/instance/list", service_query(case.service))["hosts"]
        lists[case] = {f"{node.name} lists": parse_contents(hosts)}
    return _wrong_for_clients(lists)


def _wrong_for_clients(shown: Mapping[Case, Mapping[str, Contents]]) -> list[str]:
    """Clients get only the enabled instances, and an empty list for a service that does not exist."""
    problems = []
    for case, lists in shown.items():
        correct = {
            tuple(entry for entry in held or () if entry.enabled) for held in case.expectation.possible
        }
        if not correct.issuperset(lists.values()):
            problems.append(case.explain("a client has the wrong list", lists))
    return problems


def _for_each(cases: Sequence[Case], action: Callable[[Case], object], clients: int = CLIENTS) -> None:
    with ThreadPoolExecutor(clients) as threads:
        results = [threads.submit(action, case) for case in cases]
        for result in results:
            if isinstance(failure := result.exception(), AssertionError):
                threads.shutdown(cancel_futures=True)
                raise failure.with_traceback(None)  # The frames of the pool would only hide the message.
            result.result()


def _fail_on(problems: Sequence[str]) -> None:
    if problems:
        shown = list(problems[:CASES_SHOWN])
        if len(problems) > CASES_SHOWN:
            shown.append(f"... and {len(problems) - CASES_SHOWN} more")
        raise AssertionError("\n".join(shown)) from None
