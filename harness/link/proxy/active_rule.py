"""A rule while it is applied: whether it is on, and what it has done so far."""

from dataclasses import dataclass, field

from cutheal.harness.faults.cut import CutKind
from cutheal.harness.faults.effects import Stream
from cutheal.harness.link.proxy.commands import LinkRule, Message, RuleCounts
from cutheal.harness.network.forwarding.closing import LingeringClose

LISTED_REQUESTS_MAX = 20

DROPPING_KINDS = frozenset({CutKind.BLACKHOLE, CutKind.DROP, CutKind.HALF_OPEN})
"""The kinds that drop the packets of open connections."""


@dataclass(eq=False)
class ActiveRule:
    """The state of one rule on one link."""

    id: int
    rule: LinkRule
    is_on: bool = False
    """False while a flapping link is up."""
    last_connection_before_cut: int = 0
    """The number of the newest connection at the time when the rule was turned on."""
    affected_traffic: bool | None = False
    disconnected: list[LingeringClose] = field(default_factory=list)
    """The idle clients whose connections it has closed. It has had an effect once one of them notices."""
    has_left_half_open: bool = False
    may_have_refused: bool = False
    """Whether a failed attempt to connect is unexplained. A later report of the kernel may explain it."""
    matches: int = 0
    uncounted_matches: int = 0
    hits: int = 0
    requests_seen: int = 0
    first_requests: list[Message] = field(default_factory=list)

    @property
    def kind(self) -> CutKind:
        """The kind of cut."""
        return self.rule.cut.kind

    @property
    def acts_on_request(self) -> bool:
        """Whether it does something to a request itself, and not only to the reply."""
        streams = [effect.stream for effect in self.rule.effects]
        return self.rule.response is not None or Stream.UPSTREAM in streams

    @property
    def is_spent(self) -> bool:
        """Whether it has faulted as many requests as it was meant to."""
        return self.rule.selector is not None and self.hits == self.rule.selector.times

    @property
    def may_affect_later(self) -> bool:
        """Whether it has only broken idle connections, which a client may find out after the heal."""
        return not self.affected_traffic and (self.has_left_half_open or bool(self.disconnected))

    def record_impact(self, was_affected: bool | None) -> None:
        """Add an observation. One True settles the question, and None outweighs False."""
        if not self.affected_traffic and was_affected is not False:
            self.affected_traffic = was_affected

    def note_request(self, request: Message) -> None:
        """Record a request that the selector examines, for the error that is raised if none matches."""
        self.requests_seen += 1
        if len(self.first_requests) < LISTED_REQUESTS_MAX:
            self.first_requests.append(request)

    def count_match(self) -> bool:
        """Count a matching request, and return whether it is to be faulted."""
        selector = self.rule.selector
        assert selector is not None
        self.matches += 1
        self.uncounted_matches -= 1
        if self.matches <= selector.after or self.is_spent:
            return False
        self.hits += 1
        self.affected_traffic = True
        return True

    def outcome(self) -> RuleCounts:
        """Return what the rule has done."""
        return RuleCounts(
            affected_traffic=None
            if self.may_have_refused and not self.affected_traffic
            else self.affected_traffic,
            may_affect_later=self.may_affect_later,
            matches=self.matches,
            uncounted_matches=self.uncounted_matches,
            hits=self.hits,
            requests_seen=self.requests_seen,
            first_requests=tuple(self.first_requests),
        )
