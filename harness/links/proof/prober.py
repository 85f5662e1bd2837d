"""Finds out what each link does: probes over a new connection and over one that existed.

Invariants: every connection that was opened is either idle and kept for the next verification, or carries a
probe that was not answered and stays open as long as the cut holds, or is closed. A step is judged late by
what the target's clock and ours say of this one probe, and only where a trip that nothing delays took less
than the delay; else it is left as configured, not probed.
"""

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import count
from socket import socket
from uuid import uuid4

from msgspec import Struct

from cutheal.harness.faults.cut import Effects, Stream
from cutheal.harness.faults.ledger import Wanted
from cutheal.harness.faults.link import Link
from cutheal.harness.links.api import is_idle
from cutheal.harness.links.proof import matrix, targets
from cutheal.harness.links.proof.exchange import PATIENCE_REAL_S, ProbeExchange, run_round, watch
from cutheal.harness.links.proof.matrix import Reading, StepOutcome, Trip, Witness, delay_real_s
from cutheal.harness.links.proof.targets import ASK_PATIENCE_REAL_S, TargetNotAnswering, Targets
from cutheal.harness.processes.waiting import WaitTimeout, wait_for

CLOCKS_REAL_S = 0.001
"""How much a link server's timer may be early by our clock."""


class Intent(Struct, frozen=True):
    """What a link should be: `full` asks for a new connection even where one is kept."""

    link: Link
    effects: Effects
    full: bool = True


class Due(Enum):
    """What a probe is waited for."""

    END = auto()
    """An answer, a refusal, or the end of its connection."""
    LATE_END = auto()
    """The same, later than usual."""
    SILENCE = auto()
    """It ends only if its link is wrong, or, of a connection to be closed, maybe later."""


@dataclass(slots=True, eq=False)
class Probe:
    """One probe on its way.

    `existing` tells that its connection was there before, `arrived_at` when the target saw it,
    `standing` that it was judged silent once, `normal_s` what a trip took in the same round that
    nothing delays, `is_to_be_late` that a step of it should take longer, `trip` what became of it, as `judge`
    has found.
    """

    link: Link
    effects: Effects
    probe_id: str
    expected: Trip
    exchange: ProbeExchange
    existing: bool
    arrived_at: float | None = None
    standing: bool = False
    normal_s: float = 0.0
    is_to_be_late: bool = field(init=False)
    due: Due = field(init=False)
    trip: Trip = field(init=False)

    def __post_init__(self) -> None:
        self.is_to_be_late = StepOutcome.LATE in self.expected.steps
        is_to_close = self.expected.connect is StepOutcome.CLOSED and not self.exchange.dialect.is_spoken
        is_to_say_nothing = self.expected.reply in (StepOutcome.SILENT, StepOutcome.CONFIGURED)
        if (is_to_say_nothing or not self.exchange.request) and not is_to_close:
            self.due = Due.SILENCE
        else:
            self.due = Due.LATE_END if self.is_to_be_late else Due.END

    @property
    def is_unanswered(self) -> bool:
        """Tell whether it is connected and nothing has come back."""
        return self.exchange.connect is StepOutcome.OK and self.exchange.answer is None

    @property
    def is_late(self) -> bool:
        """Tell whether it was answered after it had been judged silent."""
        return self.standing and self.exchange.answer is StepOutcome.OK

    @property
    def must_arrive(self) -> bool:
        """Tell whether it is not known to have reached the target and should have."""
        if self._is_given_up:
            return False
        return self.expected.request in (StepOutcome.OK, StepOutcome.LATE) and self.arrived_at is None

    @property
    def is_worth_asking_for(self) -> bool:
        """Tell whether the target may know of its arrival what its answer does not tell."""
        is_known = not self.exchange.dialect.is_remembered or self.arrived_at is not None
        if not self.exchange.request or is_known or self._is_given_up:
            return False
        is_cut_short = (
            self.expected.reply is StepOutcome.CONFIGURED and self.exchange.answer is not StepOutcome.OK
        )
        return self.is_unanswered or self.is_to_be_late or is_cut_short

    @property
    def tells_nothing(self) -> bool:
        """Tell whether it has to be sent again: its connection had idled out, or it was slow itself."""
        return self._has_idled or self._is_untold

    @property
    def is_unduly_answered(self) -> bool:
        """Tell whether something has come back though its link should let nothing through."""
        may_answer = (StepOutcome.OK, StepOutcome.LATE, StepOutcome.CONFIGURED)
        return self.exchange.answer is StepOutcome.OK and self.expected.reply not in may_answer

    def judge(self) -> None:
        """Find out what became of it so far."""
        self.trip = self._trip()

    @property
    def _is_untold(self) -> bool:
        """Tell whether a delay was no longer than a trip that nothing delays."""
        if not self.is_to_be_late or self._is_given_up:
            return False
        delays_s = [delay_real_s(self.effects, stream) for stream in Stream]
        return min(delay_s for delay_s in delays_s if delay_s) <= self.normal_s

    @property
    def _is_given_up(self) -> bool:
        """Tell whether the target hung up before a delayed request came: how late it was is not told."""
        return self.is_to_be_late and self.exchange.dialect.hangs_up and self._is_ended

    @property
    def _has_idled(self) -> bool:
        """Tell whether its connection, unused for too long, ended just when it was used."""
        may_idle = self.existing or self.exchange.dialect.hangs_up
        to_be_answered = self.expected.reply in (StepOutcome.OK, StepOutcome.LATE)
        return may_idle and to_be_answered and self._is_ended and not self._is_given_up

    def _trip(self) -> Trip:
        connect = self.exchange.connect or StepOutcome.SILENT
        if connect is not StepOutcome.OK:
            return Trip(connect, connect, connect)
        if self.expected.connect is StepOutcome.CLOSED and self._is_ended:
            return self.expected
        if self._is_given_up:
            return Trip(connect, StepOutcome.CONFIGURED, StepOutcome.CONFIGURED)
        return Trip(connect, self._request, self._reply).as_far_as(self._told)

    @property
    def _is_ended(self) -> bool:
        return self.exchange.answer in (StepOutcome.CLOSED, StepOutcome.RESET)

    @property
    def _request(self) -> StepOutcome:
        if self.arrived_at is not None:
            took_s = self.arrived_at - self.exchange.sent_at
            return StepOutcome.LATE if self._is_by(took_s, Stream.UPSTREAM) else StepOutcome.OK
        return self.exchange.answer or StepOutcome.SILENT

    @property
    def _reply(self) -> StepOutcome:
        if self.exchange.answer is not StepOutcome.OK:
            return self.exchange.answer or StepOutcome.SILENT
        if not self.exchange.dialect.is_remembered:
            is_late = self._is_by(self.exchange.ended_at - self.exchange.sent_at, *Stream)
        else:
            took_s = self.exchange.ended_at - (self.arrived_at or self.exchange.ended_at)
            is_late = self._is_by(took_s, Stream.DOWNSTREAM)
        return StepOutcome.LATE if self.standing or is_late else StepOutcome.OK

    @property
    def _told(self) -> Trip:
        """Return what is expected, but for the delays that cannot be told."""
        if not self._is_untold:
            return self.expected
        steps = (StepOutcome.CONFIGURED if one is StepOutcome.LATE else one for one in self.expected.steps)
        return Trip(*steps)

    def _is_by(self, took_s: float, *streams: Stream) -> bool:
        """Tell whether the way over these streams took as long as all that delays them says."""
        delays_s = [delay_s for stream in streams if (delay_s := delay_real_s(self.effects, stream))]
        return bool(delays_s) and took_s >= sum(delays_s) - CLOCKS_REAL_S


def reading_of_probes(probes: list[Probe], judge: Witness) -> Reading:
    """Return how a link was found by its probes, which this judge can read."""
    new = _judged([probe for probe in probes if not probe.existing])
    existing = _judged([probe for probe in probes if probe.existing])
    # A connection just opened and kept is the existing one from now on.
    if existing is None and new is not None and any(is_to_be_kept(probe) for probe in probes):
        existing = new
    return Reading(new=new, existing=existing, judge=judge)


def is_to_be_kept(probe: Probe) -> bool:
    """Tell whether a probe's connection can be the existing one of a later verification."""
    exchange = probe.exchange
    if probe.trip != probe.expected or exchange.sock is None or not exchange.dialect.is_lasting:
        return False
    if not exchange.request:
        lives_on = matrix.lives_on(probe.effects)
        return probe.is_unanswered and probe.expected.connect is StepOutcome.OK and lives_on
    return probe.trip == WHOLE


def _judged(probes: list[Probe]) -> Trip | None:
    """Return the newest trip, unless an older one has been answered late."""
    late = [probe for probe in probes if probe.is_late]
    trips = [probe.trip for probe in (late or probes)]
    return trips[-1] if trips else None


WHOLE = matrix.expected_trips(frozenset())[0]


STANDING_MAX = 4
"""Silent probes that stay open on one link; each is a connection at the target too."""

RETRIES = 3
"""How often a probe is sent again that told nothing: a busy machine has hidden the delay, for example."""


class Prober:
    """Keeps the probe connections of a cluster's links."""

    def __init__(self, asked: Targets) -> None:
        self._targets = asked
        self._kept: dict[str, socket] = {}
        self._standing: dict[str, list[Probe]] = {}
        self._never_probed: set[str] = set()
        """Links that only calls of their sources' own have crossed so far."""
        self._prefix = uuid4().hex[:8]
        self._numbers = count(1)

    def take_as_answered(self, links: Iterable[Link]) -> None:
        """Believe these links without a probe: a call of their source's own was just answered over them."""
        for link in links:
            self._targets.starting.discard(link.upstream)
            if link.name not in self._kept:
                self._never_probed.add(link.name)

    def lasting(self, links: Collection[Link], wanted: Wanted) -> list[Link]:
        """Return the links of which an existing connection should live on."""
        return [link for link in self._targets.answering(links) if matrix.lives_on(wanted[link.name])]

    def make_ready(self, touched: Collection[Link], before: Wanted, wanted: Wanted) -> None:
        """Have a connection open over each of these links: what becomes of it is a part of the proof.

        It has carried an answer before: a cut could meet another one half made, as a new one. Where nothing
        is said over it, the target has to take connections at least: a link server would wait for it.

        There is none where nothing is said over it and it is to live on: it would show nothing, and a server
        that sends unasked would send to nobody, for which Toxiproxy waits before it changes a toxic.
        """
        links = self.lasting(touched, before)
        self._targets.check_accepting(links)
        new = [Intent(link, before[link.name]) for link in links if link.name in self._never_probed]
        self.read(new, PATIENCE_REAL_S)
        for link in links:
            kept, dialect = self._kept.get(link.name), self._targets.dialect_of(link)
            if matrix.lives_on(wanted[link.name]) and not dialect.is_spoken:
                continue
            if kept is None or not is_idle(kept) or not dialect.is_lasting:
                self._drop_kept(link.name)
                # A link that refuses though it should not is no error here: its reading will tell.
                with suppress(ConnectionRefusedError):
                    self._kept[link.name] = targets.direct_connection(link.listen)

    def await_held(self, links: Collection[Link], wanted: Wanted) -> list[str]:
        """Wait for the answers to the silent probes of links whose hold has ended; return who got none.

        Where a target hangs up on who was silent for long, that it does so is its answer to what was held.
        """
        answering = [link.name for link in self._targets.answering(links)]
        due = [name for name in answering if not matrix.answers_stay_away(wanted[name])]
        held = [probe for name in due for probe in self._standing.get(name, ()) if probe.is_unanswered]
        watch([probe.exchange for probe in held], PATIENCE_REAL_S)
        return list(dict.fromkeys(probe.link.name for probe in held if not _has_been_heard(probe)))

    def forget(self, names: Iterable[str]) -> None:
        """Close all connections of links whose cut has changed: the link server has closed them too."""
        for name in names:
            for probe in self._standing.pop(name, ()):
                probe.exchange.close()
            self._drop_kept(name)

    def look(
        self, links: Collection[Link], wanted: Wanted, touched: Collection[str], patience_real_s: float
    ) -> dict[str, Reading]:
        """Read those of these links whose targets can answer; the `touched` over a new connection too."""
        answering = self._targets.answering(links)
        self._never_probed.difference_update(link.name for link in answering)
        intents = [Intent(link, wanted[link.name], full=link.name in touched) for link in answering]
        try:
            return self.read(intents, patience_real_s)
        except TargetNotAnswering:
            left = self._targets.answering(answering)
            if left == answering:
                raise
            # A port was closed just now, as it may be.
            return self.read([intent for intent in intents if intent.link in left], patience_real_s)

    def read(self, intents: Sequence[Intent], patience_real_s: float) -> dict[str, Reading]:
        """Probe all links at once and return how each was found, by name.

        Raises:
            TargetNotAnswering: a target does not answer around the links either.
        """
        self._targets.await_started({intent.link.upstream for intent in intents})
        old = self._look_at_standing(intents)
        new = [probe for intent in intents for probe in self._probes(intent)]
        try:
            self._run(new, patience_real_s)
            self._try_unclosed(new, patience_real_s)
            for _ in range(RETRIES):
                worthless = [probe for probe in new if probe.tells_nothing] + self._greeted(new)
                if not worthless:
                    break
                new = self._again(new, worthless, patience_real_s)
            self._learn_arrivals([*old, *new])
        except BaseException:
            for probe in new:
                probe.exchange.close()
            raise
        for probe in (*old, *new):
            probe.judge()
        for probe in new:
            self._keep(probe)
        return self._readings(intents, [*old, *new])

    def close(self) -> None:
        """Close every connection."""
        self.forget({*self._standing, *self._kept})

    # ---- what to send ----

    def _probes(self, intent: Intent) -> list[Probe]:
        """Return what to send over a link: nothing where a silent probe is watched already."""
        link = intent.link
        new, existing = matrix.expected_trips(intent.effects, self._targets.dialect_of(link).witness)
        kept = self._kept.pop(link.name, None)
        if kept is None and not intent.full and self._standing.get(link.name):
            return []
        if kept is not None and not is_idle(kept) and existing.connect is not StepOutcome.CLOSED:
            kept.close()
            kept = None
        probes = []
        if kept is not None:
            probes.append(self._probe(intent, existing, kept))
        if intent.full or kept is None:
            probes.append(self._probe(intent, new, None))
        return probes

    def _probe(self, intent: Intent, expected: Trip, sock: socket | None) -> Probe:
        link, dialect = intent.link, self._targets.dialect_of(intent.link)
        probe_id = dialect.id_of(f"{self._prefix}-{next(self._numbers)}")
        # A connection that should be closed ends by itself, at once or in a moment.
        request = b"" if expected.connect is StepOutcome.CLOSED else dialect.request(probe_id)
        exchange = ProbeExchange(address=link.listen, request=request, dialect=dialect, sock=sock)
        return Probe(link, intent.effects, probe_id, expected, exchange, existing=sock is not None)

    # ---- sending and finding out ----

    def _run(self, probes: Sequence[Probe], patience_real_s: float) -> None:
        """Run probes, beside a control probe of each target that no whole link leads to.

        A whole link's probe is a positive one as good as the control's: the two would only be in each
        other's way, and the slowest of them is what silence is measured by.
        """
        if not probes:
            return
        whole = [probe for probe in probes if probe.expected.reply is StepOutcome.OK]
        reached = {probe.link.upstream for probe in whole}
        controls = self._targets.controls({probe.link.upstream for probe in probes} - reached)
        due = {due: [probe.exchange for probe in probes if probe.due is due] for due in Due}
        ending = [*controls.values(), *due[Due.END]]
        slack_s = matrix.LATE_MAX_MS / 1000 if due[Due.LATE_END] else 0.0
        normal_s = run_round(ending, due[Due.SILENCE], patience_real_s + 2 * slack_s, due[Due.LATE_END])
        for probe in probes:
            probe.normal_s = normal_s
        self._targets.check(controls)
        # Targets that a whole link should have reached, and has not, are asked over their control proxies.
        self._targets.ask({probe.link.upstream for probe in whole if not probe.exchange.is_answered})
        for probe in probes:
            _check_answer(probe)

    def _try_unclosed(self, probes: Iterable[Probe], patience_real_s: float) -> None:
        """Send a request over connections that should have ended and have not, where anybody takes one."""
        unclosed = []
        for probe in probes:
            dialect = probe.exchange.dialect
            if probe.expected.connect is StepOutcome.CLOSED and dialect.is_spoken and probe.is_unanswered:
                probe.exchange.request = dialect.request(probe.probe_id)
                unclosed.append(probe.exchange)
        run_round(unclosed, (), patience_real_s)

    def _greeted(self, probes: Sequence[Probe]) -> list[Probe]:
        """Return the probes that heard something where nothing should come, but no answer."""
        heard = [probe for probe in probes if probe.is_unduly_answered]
        if not heard:
            return []
        heard_bytes = max(len(probe.exchange.received) for probe in heard)
        return heard if self._targets.says_unasked(heard[0].link, heard_bytes) else []

    def _again(
        self, probes: Sequence[Probe], worthless: Collection[Probe], patience_real_s: float
    ) -> list[Probe]:
        """Replace probes that tell nothing, over new connections, where a link has no other."""
        for probe in worthless:
            probe.exchange.close()
        rest = [probe for probe in probes if probe not in worthless]
        done = {probe.link.name for probe in rest}
        links = {probe.link.name: probe for probe in worthless if probe.link.name not in done}
        again = [self._probe(Intent(one.link, one.effects), one.expected, None) for one in links.values()]
        self._run(again, patience_real_s)
        return [*rest, *again]

    def _learn_arrivals(self, probes: Sequence[Probe]) -> None:
        """Learn from the targets themselves which probes have reached them, and when, where it matters."""
        unknown = [probe for probe in probes if probe.is_worth_asking_for]
        if unknown and self._ask(unknown):
            late = any(probe.expected.request is StepOutcome.LATE for probe in unknown)
            within_real_s = ASK_PATIENCE_REAL_S + (matrix.LATE_MAX_MS / 1000 if late else 0.0)
            # Only its time-out is let go: a request that should have arrived and has not is a reading.
            with suppress(WaitTimeout):
                wait_for("requests to arrive", lambda: self._ask(unknown) == 0, bool, within_real_s)

    def _ask(self, probes: Sequence[Probe]) -> int:
        """Ask for probes not known to have arrived; return how many that should have are missing."""
        asked: dict[str, list[str]] = {}
        for probe in probes:
            asked.setdefault(probe.link.asked, []).append(probe.probe_id)
        seen = self._targets.seen(asked)
        for probe in probes:
            probe.arrived_at = seen.get(probe.probe_id, probe.arrived_at)
        return sum(probe.must_arrive for probe in probes)

    # ---- what is kept ----

    def _look_at_standing(self, intents: Iterable[Intent]) -> list[Probe]:
        """Return the silent probes of these links, with what has come meanwhile; forget the ended."""
        found = []
        for intent in intents:
            probes = self._standing.get(intent.link.name, [])
            for probe in probes:
                probe.exchange.poll()
            ended = [probe for probe in probes if not (probe.is_unanswered or probe.is_late)]
            ended += self._greeted(probes)  # which came after the link had been judged silent
            for probe in ended:
                probe.exchange.close()
            left = [probe for probe in probes if probe not in ended]
            self._standing[intent.link.name] = left
            found += left
        return found

    def _keep(self, probe: Probe) -> None:
        name = probe.link.name
        if probe.is_unanswered and probe.expected.reply is StepOutcome.SILENT:
            probe.standing = True
            probes = self._standing.setdefault(name, [])
            probes.append(probe)
            if len(probes) > STANDING_MAX:
                probes.pop(0).exchange.close()
        elif is_to_be_kept(probe) and name not in self._kept and probe.exchange.sock:
            self._kept[name] = probe.exchange.sock
        else:
            probe.exchange.close()

    def _drop_kept(self, name: str) -> None:
        kept = self._kept.pop(name, None)
        if kept is not None:
            kept.close()

    # ---- what was found ----

    def _readings(self, intents: Sequence[Intent], probes: Iterable[Probe]) -> dict[str, Reading]:
        by_link: dict[str, list[Probe]] = {intent.link.name: [] for intent in intents}
        effects = {intent.link.name: intent.effects for intent in intents}
        for probe in probes:
            # One that was sent before another cut came tells of that cut only if it was heard after all.
            if probe.effects == effects[probe.link.name] or probe.trip != probe.expected:
                by_link[probe.link.name].append(probe)
        witnesses = {intent.link.name: self._targets.dialect_of(intent.link).witness for intent in intents}
        return {name: reading_of_probes(found, witnesses[name]) for name, found in by_link.items()}


def _has_been_heard(probe: Probe) -> bool:
    answer, dialect = probe.exchange.answer, probe.exchange.dialect
    return answer is StepOutcome.OK or (answer is not None and dialect.hangs_up)


def _check_answer(probe: Probe) -> None:
    """Refuse an answer that is not a probe's: whatever answers there is no node of ours."""
    exchange = probe.exchange
    is_answer = exchange.answer is StepOutcome.OK
    if is_answer and not exchange.dialect.is_to(bytes(exchange.received), probe.probe_id):
        raise TargetNotAnswering(
            f"{probe.link.target} over {probe.link.name}: expected 200 and the id of the probe, "
            f"got {exchange.status_line!r}"
        )
