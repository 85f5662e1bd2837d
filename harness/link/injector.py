"""Applies and heals the faults of one `ServerLink`, and reports those that had no effect."""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import count

from cutheal.execution.clock import monotonic
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.cut import CutKind
from cutheal.harness.faults.effects import Stream
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.link.address import connect
from cutheal.harness.link.proxy import commands
from cutheal.harness.link.proxy.commands import LinkRule, RuleCounts
from cutheal.harness.link.shared_link import SharedLink
from cutheal.harness.network.forwarding.preview import is_tls, preview
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.harness.network.proxies.verification.targets import TargetNotAnswering
from cutheal.harness.network.traffic_wait import await_traffic
from cutheal.output.excerpt import pluralize

__tracebackhide__ = True  # an error is shown at the test's own line

CLIENT = "client"
"""What reports call everything that connects through a link."""

ACCEPT_TIMEOUT_S = 2.0

_UNKNOWN_TRAFFIC = "the kernel does not report every attempt to connect that it has refused or dropped"

_rule_ids = count(1)


class LinkFault(ActiveCut):
    """An active fault on a link, as `cut`, `respond` and `flap` return it.

    Example:
        with server.cut("lose_replies", matching="INCR", times=3) as fault:
            client.incr("visits")
        assert fault.hits == 3
    """


class FaultInjector:
    """The faults that one `link(...)` call has injected.

    Args:
        link: the link that they act on.
        server: the server, as the user named it.
        on_inject: called with each new fault.
    """

    def __init__(self, link: SharedLink, server: str, on_inject: Callable[[LinkFault], None]) -> None:
        self.link = link
        self._server = f"{server} ({link.name})" if link.name else server
        self._on_inject = on_inject
        self._active: dict[LinkFault, tuple[int, LinkRule]] = {}
        self._undecided: dict[LinkFault, tuple[int, LinkRule]] = {}
        """The healed faults that have only broken idle connections, which a client may use later."""
        self._half_open_rules: set[int] = set()

    def inject(self, rule: LinkRule, summary: str) -> LinkFault:
        """Apply a rule, and return when it is active."""
        self._check_server()
        link = self.link
        rule_id = next(_rule_ids)
        description = f"the link to {self._server} ({summary})"
        fault = LinkFault(rule.cut, _edges(rule, link.label), frozenset(), self._heal, description)
        detail = None if summary == str(rule.cut) else summary
        fault.facts = FaultFacts(FaultKind.LINK, link=self._server, cut=str(rule.cut), detail=detail)
        # Record it first, so that the fixture heals it even if Ctrl-C interrupts the command.
        self._active[fault] = (rule_id, rule)
        if rule.cut.kind is CutKind.HALF_OPEN:
            self._half_open_rules.add(rule_id)
        link.execute(commands.AddRule(link.id, rule_id, rule))
        link.rules[rule_id] = rule
        fault.active_since = monotonic()
        if rule.selector is None:
            fault.traffic_wait = partial(await_traffic, fault, partial(self._is_idle, rule_id))
        self._on_inject(fault)
        return fault

    def count_traffic(self) -> None:
        """Find out what the faults that are still active, or undecided, have affected so far."""
        for fault, (rule_id, rule) in (self._active | self._undecided).items():
            if outcome := self.link.execute(commands.MeasureRule(self.link.id, rule_id)):
                _record_outcome(fault, rule, outcome)

    def heal_all(self) -> None:
        """Heal every active fault, even if healing one of them raises."""
        with ExitStack() as stack:
            for fault in list(self._active):
                stack.callback(fault.heal)

    def close(self) -> None:
        """Leave the link in working order for the next test."""
        try:
            self.heal_all()
        finally:
            rule_ids = self._half_open_rules.union(rule_id for rule_id, _ in self._undecided.values())
            self.link.execute(commands.ForgetRules(self.link.id, frozenset(rule_ids)))

    def _is_idle(self, rule_id: int) -> bool:
        """A cut that has broken an idle connection is not, because its client may notice that later."""
        outcome: RuleCounts | None = self.link.execute(commands.MeasureRule(self.link.id, rule_id))
        return outcome is not None and outcome.affected_traffic is False and not outcome.may_affect_later

    def _check_server(self) -> None:
        """Refuse to cut the link to a server that is stuck, since the test would blame the cut for that."""
        if not self.link.execute(commands.CountPendingConnects(self.link.id)) or self.link.rules:
            return
        try:
            connect(self.link.server, ACCEPT_TIMEOUT_S).close()
        except TimeoutError:
            raise TargetNotAnswering(f"{self._server} neither accepts nor refuses connections") from None
        except OSError:
            return  # a server may be down while its link is cut

    def _heal(self, fault: ActiveCut) -> None:
        assert isinstance(fault, LinkFault)
        if fault not in self._active:
            return
        rule_id, rule = self._active[fault]
        self.link.rules.pop(rule_id, None)
        fault.record_end()
        outcome: RuleCounts | None = self.link.execute(commands.RemoveRule(self.link.id, rule_id))
        self._active.pop(fault, None)
        if outcome is None:
            return  # another thread has healed it, or the proxy was replaced
        _record_outcome(fault, rule, outcome)
        if outcome.may_affect_later:
            self._undecided[fault] = (rule_id, rule)
        if rule.selector is not None and not outcome.hits:
            fault.is_exempt = True  # this error says more
            raise FaultNotApplied.because(_explain_no_hit(fault, rule, outcome))


def _record_outcome(fault: LinkFault, rule: LinkRule, outcome: RuleCounts) -> None:
    fault.hits = outcome.hits
    fault.had_no_effect = None if outcome.affected_traffic is None else not outcome.affected_traffic
    fault.why_not_counted = _UNKNOWN_TRAFFIC if fault.had_no_effect is None else None
    if rule.selector is not None:
        fault.impact = f"affected {pluralize(outcome.hits, 'request')}"
    else:
        fault.impact = "affected no traffic" if fault.had_no_effect else ""


def _edges(rule: LinkRule, server: str) -> list[tuple[str, str]]:
    streams = {effect.stream for effect in rule.effects if effect.stream} or set(Stream)
    edges = {Stream.UPSTREAM: (CLIENT, server), Stream.DOWNSTREAM: (server, CLIENT)}
    return [edge for stream, edge in edges.items() if stream in streams]


def _explain_no_hit(fault: LinkFault, rule: LinkRule, outcome: RuleCounts) -> str:
    start = f"{fault.description} affected no request"
    if not outcome.requests_seen:
        return f"{start}, because none passed through the link; check that the client uses the link's address"
    requests = [preview(request) for request in outcome.first_requests]
    if outcome.matches:
        start += f", because only {outcome.matches:,} counted toward after="
    elif outcome.uncounted_matches:
        start += ", because what matched only prepared a statement, or was not sent to its end"
    elif any(map(is_tls, outcome.first_requests)):
        start += "; TLS hides the content, so select requests with times= and after= in cut()"
    elif rule.response is not None:
        start += "; only plain HTTP/1.x requests can be answered"
    lines = [f"{start}. {pluralize(outcome.requests_seen, 'request')} passed:"]
    lines += [f"  {request}" for request in requests]
    if unlisted := outcome.requests_seen - len(requests):
        lines.append(f"  and {unlisted:,} more")
    return "\n".join(lines)
