"""Active faults: the objects that a test holds between injecting a fault and healing it."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Self

from cutheal.execution.clock import monotonic
from cutheal.harness.faults.catalog import SetClock
from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.effects import Effect
from cutheal.harness.faults.facts import NO_FACTS, FaultFacts, FaultKind
from cutheal.harness.faults.model import Fault
from cutheal.harness.faults.parameters import ClockSkew
from cutheal.harness.faults.topology import Edge

if TYPE_CHECKING:
    from cutheal.harness.faults.selector import Selector

_LEFT_AT = "cutheal_left_at"


Explain = Callable[[Exception], str]
"""Describes the state of the cluster for an exception that leaves the `with` block of a fault."""


def no_explanation(_raised: Exception) -> str:
    """Return an empty explanation. This is the default `Explain`."""
    return ""


def mark_block_exit(raised: BaseException) -> None:
    """Record when an exception first left a fault's block.

    The blocks heal their faults while the exception propagates, so the report needs this time to tell which
    faults were active when it was raised.
    """
    vars(raised).setdefault(_LEFT_AT, monotonic())


def block_exit_time(raised: BaseException | None) -> float | None:
    """Return the CLOCK_MONOTONIC time that `mark_block_exit` recorded for an exception or for its cause."""
    while raised is not None and _LEFT_AT not in vars(raised):
        raised = raised.__cause__
    return None if raised is None else float(vars(raised)[_LEFT_AT])


class ActiveFault:
    """A fault that has been injected and verified, and that stays active until it is healed.

    Example:
        with cluster.partition([s1, s2], [s3]) as fault:
            print(fault.facts.sides)  # (('s1', 's2'), ('s3',))
        # The partition is healed here, and the heal is verified too.

    If the block raises, its exception propagates. Because healing changes the cluster, the state of the
    cluster under the fault is first added to the exception as a note. A heal that fails is added as well.
    """

    edges: tuple[Edge, ...] = ()
    """The (source, target) pairs that a network fault affects."""

    def __init__(
        self,
        description: str,
        heal: Callable[[Any], None] = lambda _: None,
        explain: Explain = no_explanation,
        *,
        facts: FaultFacts = NO_FACTS,
        value: Fault | None = None,
    ) -> None:
        self.description = description
        """Text for people. Code must read `facts` instead."""
        self.value = value
        """For a fault of one node, what a schedule needs to repeat it."""
        self.facts = facts if value is None else value.facts
        """What the fault does, and to which nodes. Set it before the fault is recorded."""
        self._heal = heal
        self._explain = explain
        self.requested_at = monotonic()
        """The CLOCK_MONOTONIC time of the request. Traffic may be affected from then on."""
        self.active_since = self.requested_at
        """The CLOCK_MONOTONIC time at which the fault was verified."""
        self.ended: float | None = None
        """The CLOCK_MONOTONIC time at which healing began, or None while the fault is active."""
        self.impact = ""
        """A summary of the packets or calls that the fault affected, if counted. Set when healing begins."""
        self.had_no_effect: bool | None = None
        """Whether the fault affected nothing, and so tested nothing. None if that was not counted."""
        self.why_not_counted: str | None = None
        """Why `had_no_effect` is None although the fault's traffic was watched."""
        self.is_scheduled = False
        """Whether a nemesis injected it. Such a fault may well find nothing to affect."""
        self.is_exempt = False
        """Whether cutheal's own code reports `had_no_effect` itself."""
        self.traffic_wait: Callable[[], object] | None = None
        """Waits a little for traffic if a cut has met none. It is called once, before the cut is judged."""
        self.on_hidden_error: Callable[[Exception], object] = lambda _: None
        """Called with the error of a heal that the block's own exception has reduced to a note."""
        self.watchers: list[Callable[[float], None]] = []
        """Callbacks that are called once, with `ended`, when healing begins."""

    @property
    def full_description(self) -> str:
        """The description, followed by a summary of what the fault affected."""
        return f"{self.description}: {self.impact}" if self.impact else self.description

    def __repr__(self) -> str:
        return f"<{self.description}, {'active' if self.ended is None else 'healed'}>"

    def __enter__(self) -> Self:
        if self.ended is not None:
            raise RuntimeError(
                f"{self.description} is healed and cannot be entered again; inject a new fault for this block"
            )
        return self

    def __exit__(self, _kind: object, raised: BaseException | None, *_: object) -> None:
        if raised is not None:
            mark_block_exit(raised)
            self.traffic_wait = None
        try:
            if isinstance(raised, Exception) and self.ended is None:
                raised.add_note(f"raised while {self.description} was active{self._explained(raised)}")
        finally:  # Heal even if Ctrl-C interrupts the explanation.
            self._heal_after(raised)

    async def __aenter__(self) -> Self:
        """Enter the block. Injecting and healing block the event loop, but only for milliseconds."""
        return self.__enter__()

    async def __aexit__(self, kind: object, raised: BaseException | None, *_: object) -> None:
        self.__exit__(kind, raised)

    def heal(self) -> None:
        """End the fault, and verify that the links that no other fault affects work again.

        In a test, a cut that has met no traffic first waits for some, for up to three scaled seconds.

        Example:
            fault = cluster.isolate(s1)
            fault.heal()

        Raises:
            FaultNotApplied: A link is in the wrong state afterwards, or was not cut the whole time.
            TargetNotAnswering: A node does not respond, even when its proxies are bypassed.
            LinkServerDied: The proxy backend has exited.
        """
        try:
            self.await_traffic()
        finally:
            self._heal(self)

    def await_traffic(self) -> None:
        """Wait a little for traffic, if this is an active cut that has met none and has not waited yet."""
        wait, self.traffic_wait = self.traffic_wait, None
        if wait and self.ended is None:
            wait()

    def record_end(self, at: float | None = None) -> None:
        """Record that healing begins now, or that the fault ended at the time `at`."""
        if self.ended is None:
            self.ended = monotonic() if at is None else at
            for watcher in self.watchers:
                watcher(self.ended)

    def _heal_after(self, raised: BaseException | None) -> None:
        try:
            self.heal()
        except Exception as error:
            if raised is None:
                raise
            self.on_hidden_error(error)
            raised.add_note(f"and while healing {self.description}: {error}")
        except BaseException:
            if self.ended is None:  # Ctrl-C or the test's timeout struck before healing began.
                self.heal()
            raise

    def _explained(self, raised: Exception) -> str:
        try:
            return self._explain(raised)
        except Exception as error:  # noqa: BLE001 - must not hide the block's exception or prevent the heal
            return f"; the state of the cluster is not known: {type(error).__name__}: {error}"


class ActiveCut(ActiveFault):
    """An active network fault, as `partition`, `isolate`, `cut` and `grudge` of a cluster return it.

    It lasts until its `with` block ends, or until you call `heal`.

    Example:
        with cluster.isolate(s3) as fault:
            assert ("s1", "s3") in fault.edges

    Args:
        cut: How traffic is affected.
        edges: The affected (source, target) pairs.
        effects: The effect on each link, by the link's name.
        heal: Ends the fault.
        description: Text for people. The default lists the edges.
        explain: Describes the cluster for an exception that leaves the `with` block.
    """

    def __init__(
        self,
        cut: Cut,
        edges: Sequence[Edge],
        effects: frozenset[tuple[str, Effect]],
        heal: Callable[[ActiveCut], None],
        description: str = "",
        explain: Explain = no_explanation,
    ) -> None:
        if not description:
            description = f"{cut} " + ", ".join(f"{source}->{target}" for source, target in edges)
        # The facts are those of a grudge until the creator sets more specific ones.
        super().__init__(description, heal, explain, facts=FaultFacts(FaultKind.GRUDGE, cut=str(cut)))
        self.cut = cut
        self.edges = self.injected_edges = tuple(edges)
        """Only `edges` includes the nodes that have been added since."""
        self.effects = effects
        self.selector: Selector | None = None
        """The requests between nodes that it applies to, or None if it applies to all traffic."""
        self.hits = 0
        """How many requests were faulted, if the fault selects requests. It is set by the heal."""

    def _share_side(self, new: str, model: str) -> None:
        """Give a new endpoint the edges that another has. The network then has to apply them."""
        outgoing = [(new, target) for source, target in self.edges if source == model]
        incoming = [(source, new) for source, target in self.edges if target == model]
        self.edges += (*outgoing, *incoming)


FaultCallback = Callable[[ActiveFault], object]
"""Adds a fault to all records of a cluster."""


def record_instant_fault(
    description: str,
    on_fault: FaultCallback,
    *,
    facts: FaultFacts = NO_FACTS,
    had_no_effect: bool | None = None,
) -> None:
    """Record an instantaneous fault, such as a power loss."""
    event = ActiveFault(description, facts=facts)
    event.had_no_effect = had_no_effect
    on_fault(event)
    event.record_end(event.active_since)  # A later end would appear in reports as a heal.


class ClockFault(ActiveFault):
    """An active clock skew. It lasts until its block ends, you call `heal()`, or the node exits.

    Example:
        with s1.clock("+30s"):
            cluster.run_for(10)
    """

    def __init__(self, node: str, text: str, heal: Callable[[ActiveFault], None]) -> None:
        value = SetClock(node=node, wrong=str(text))
        super().__init__(f"the {value}", heal, value=value)
        self.node = node
        self.text = text
        self.skew = ClockSkew.parse(text)
