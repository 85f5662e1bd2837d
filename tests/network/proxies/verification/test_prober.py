"""A link counts as verified only if it does what its effects say."""

import errno
from dataclasses import replace
from unittest.mock import Mock

import pytest

from cutheal.harness.faults.effects import NO_EFFECTS, Effect, EffectKind, Effects, Stream
from cutheal.harness.faults.node_links import Channel, Link, Target
from cutheal.harness.network.proxies.verification import targets
from cutheal.harness.network.proxies.verification.expectations import (
    OBSERVABLE_DELAY_MAX_MS,
    OBSERVABLE_DELAY_MIN_MS,
    expected_reading,
)
from cutheal.harness.network.proxies.verification.matrix import Evidence, Reading
from cutheal.harness.network.proxies.verification.probe_protocols import RecordedProbe
from cutheal.harness.network.proxies.verification.prober import RETRIES, SILENT_PROBES_MAX, Prober
from cutheal.harness.network.proxies.verification.targets import TargetNotAnswering, Targets
from tests.messages import in_order
from tests.network.proxies.verification.network import CLOSE, NEVER, Network, Route

PROXY, SERVER, CONTROL = "127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"
LINK = Link(source="s1", target="s2", channel=Channel.PEER, listen=PROXY, upstream=SERVER)
TIMEOUT_S = 0.5
LOST, REFUSING = Route(request_s=NEVER), Route(connect_error=errno.ECONNREFUSED)
REQUESTS_LOST, REFUSED = frozenset({Effect.REQUESTS_LOST}), frozenset({Effect.REFUSED})
REPLIES_LOST = frozenset({Effect.REPLIES_LOST})
TRUNCATED = frozenset({Effect(EffectKind.CUT_AFTER, Stream.DOWNSTREAM, (1,))})
PROBING = {Evidence.PROBE: "/probe", Evidence.ANSWER: Mock(), Evidence.CONNECT: None}


def slow(delay_ms: int, *streams: Stream, jitter_ms: int = 0) -> Effects:
    return frozenset(Effect(EffectKind.SLOW, stream, (delay_ms, jitter_ms)) for stream in streams or Stream)


class ProbedLink:
    """One link that has just been verified as working."""

    def __init__(self, network: Network, evidence: Evidence = Evidence.PROBE, link: Link = LINK) -> None:
        self.network, self.link, self.effects = network, link, NO_EFFECTS
        self.targets = Targets(lambda _: PROBING[evidence])
        self.targets.add(Target("s2", link.channel, SERVER, CONTROL, link.port))
        self.prober = Prober(self.targets)
        self.read()

    def prepare(self, effects: Effects) -> None:
        self.prober.prepare_for_cut([self.link], {self.link.name: self.effects}, {self.link.name: effects})
        self.effects = effects

    def cut(self, effects: Effects, route: Route) -> Reading:
        """Ask for some effects, get a route instead, and return the reading."""
        self.prepare(effects)
        self.network.routes[PROXY] = route
        if route.connect_error or route.reply is ConnectionResetError:
            for connection in self.network.open_connections():
                connection.deliver(CLOSE)
        return self.read(is_changed=True)

    def read(self, *, is_changed: bool = False) -> Reading:
        name = self.link.name
        changed = [name] if is_changed else []
        return self.prober.probe_links([self.link], {name: self.effects}, changed, TIMEOUT_S).get(
            name, Reading()
        )

    def accepts(self, reading: Reading) -> bool:
        return reading.describe_mismatch(expected_reading(self.effects, reading.evidence)) is None


@pytest.fixture(autouse=True)
def recorder(monkeypatch):
    recorder = Mock(return_value=RecordedProbe(b"ping"))
    monkeypatch.setattr(targets, "record_probe", recorder)
    monkeypatch.setattr(targets, "sends_greeting", lambda *_: False)
    return recorder


STATES = {
    "working": (NO_EFFECTS, Route()),
    "refused": (REFUSED, REFUSING),
    "reset": (frozenset({Effect(EffectKind.RESET, Stream.UPSTREAM)}), Route(reply=ConnectionResetError)),
    "requests lost": (REQUESTS_LOST, LOST),
    "replies lost": (REPLIES_LOST, Route(reply_s=NEVER)),
}


@pytest.mark.parametrize("evidence", PROBING)
@pytest.mark.parametrize("wanted", STATES)
def test_a_state_is_told_from_all_others_as_far_as_the_evidence_allows(network, wanted, evidence):
    alike = {
        Evidence.PROBE: set(),
        Evidence.ANSWER: {"requests lost", "replies lost"},
        Evidence.CONNECT: STATES.keys() - {"refused"} if wanted != "reset" else set(),
    }[evidence]
    accepted = set()
    for actual, (_, route) in STATES.items():
        network.routes.clear()
        link = ProbedLink(network, evidence)
        if link.accepts(link.cut(STATES[wanted][0], route)):
            accepted.add(actual)
        link.prober.close()
        assert network.open_connections() == []
    assert accepted == (alike if wanted in alike else {wanted})


@pytest.mark.parametrize("evidence", PROBING)
@pytest.mark.parametrize("state", STATES)
def test_a_correct_link_is_verified_without_a_timeout_or_a_retry(network, state, evidence):
    link = ProbedLink(network, evidence)
    link.cut(*STATES[state])
    assert len(network.connections_to(PROXY)) <= (2 if evidence is Evidence.PROBE else 3)
    assert link.accepts(link.read())
    assert network.clock.elapsed_s < TIMEOUT_S


LONGEST_S = OBSERVABLE_DELAY_MAX_MS / 1000
DELAYS = {
    "both ways": (slow(100), 0.1, 0.1, "oll", "o*l"),
    "only requests": (slow(100, Stream.UPSTREAM), 0.1, 0, "olo", "o*l"),
    "only replies": (slow(100, Stream.DOWNSTREAM), 0, 0.1, "ool", "o*l"),
    "early timer": (slow(100), 0.0996, 0.0996, "oll", "o*l"),
    "requests too fast": (slow(100), 0.09, 0.1, "ool", "o*o"),
    "replies too fast": (slow(100), 0.1, 0.09, "olo", "o*o"),
    "jitter": (slow(100, jitter_ms=50), 0.05, 0.05, "oll", "o*l"),
    "shortest": (slow(OBSERVABLE_DELAY_MIN_MS), 0.1, 0.1, "oll", "o*l"),
    "too short": (slow(OBSERVABLE_DELAY_MIN_MS, jitter_ms=1), 0.1, 0.1, "o**", "o**"),
    "longest": (slow(OBSERVABLE_DELAY_MAX_MS), LONGEST_S, LONGEST_S, "oll", "o*l"),
    "too long": (slow(OBSERVABLE_DELAY_MAX_MS + 1), NEVER, NEVER, "o**", "o**"),
    "late and lost": (slow(100, Stream.UPSTREAM) | REPLIES_LOST, LONGEST_S + 1, NEVER, "ols", "o*s"),
}


@pytest.mark.parametrize("evidence", [Evidence.PROBE, Evidence.ANSWER])
@pytest.mark.parametrize("case", DELAYS)
def test_a_step_is_late_only_if_its_delay_was_measured(network, case, evidence):
    effects, request_s, reply_s, by_probe, by_answer = DELAYS[case]
    reading = ProbedLink(network, evidence).cut(effects, Route(request_s=request_s, reply_s=reply_s))
    assert reading.code == (by_probe if evidence is Evidence.PROBE else by_answer)


def test_a_delay_that_a_busy_machine_could_explain_is_retried_and_not_confirmed(network):
    link = ProbedLink(network)
    network.routes[CONTROL] = Route(reply_s=0.2)
    assert link.cut(slow(100, Stream.UPSTREAM), Route(request_s=0.2)).code == "o*o"
    assert len(network.connections_to(PROXY)) == 2 + RETRIES
    assert network.open_connections() == []


@pytest.mark.parametrize(("evidence", "code"), [(Evidence.ANSWER, "o**"), (Evidence.PROBE, "occ")])
def test_a_close_during_a_delay_is_excused_only_if_the_target_closes_idle_connections(
    network, evidence, code
):
    assert ProbedLink(network, evidence).cut(slow(100), Route(reply=CLOSE)).code == code
    assert len(network.connections_to(PROXY)) <= 3


def test_a_slow_request_is_awaited_until_it_arrives(network):
    assert ProbedLink(network).cut(REPLIES_LOST, Route(request_s=0.3, reply_s=NEVER)).code == "oos"
    assert network.clock.elapsed_s == pytest.approx(0.3, abs=0.1)


def test_the_target_confirms_a_request_whose_reply_is_truncated(network, monkeypatch):
    link = ProbedLink(network)
    serve = network.serve

    def truncate(request, arrives_at):
        reply = serve(request, arrives_at)
        return reply if request.startswith(b"GET") or b"control" in request else CLOSE

    monkeypatch.setattr(network, "serve", truncate)
    assert link.cut(TRUNCATED, Route()).code == "oo*"


@pytest.mark.parametrize("evidence", [Evidence.PROBE, Evidence.ANSWER])
@pytest.mark.parametrize("state", list(STATES)[1:])
def test_a_cut_that_spares_an_existing_connection_is_rejected(network, state, evidence):
    link = ProbedLink(network, evidence)
    effects, route = STATES[state]
    link.prepare(effects)
    (existing,) = network.open_connections()
    existing.own_route, network.routes[PROXY] = Route(), route
    reading = link.read(is_changed=True)
    assert reading.existing.reply == "ok"
    assert not link.accepts(reading)
    assert link.accepts(Reading(new=reading.new, evidence=evidence))


def test_a_cut_that_spares_new_connections_is_rejected(network):
    link = ProbedLink(network)
    network.open_connections()[0].own_route = LOST
    reading = link.cut(REQUESTS_LOST, Route())
    assert reading.code == "ooo/oss"
    assert not link.accepts(reading)


def test_a_close_is_awaited_on_a_connection_that_can_carry_no_probe(network):
    link = ProbedLink(network, Evidence.CONNECT)
    link.prepare(REFUSED)
    network.routes[PROXY] = REFUSING
    network.open_connections()[0].deliver(CLOSE, after_s=0.3)
    assert link.read(is_changed=True).code == "rrr/ccc"


@pytest.mark.parametrize("evidence", [Evidence.ANSWER, Evidence.CONNECT])
def test_no_connection_to_a_server_of_an_unknown_protocol_is_kept(network, evidence):
    ProbedLink(network, evidence)
    assert network.open_connections() == []


def test_no_connection_is_prepared_if_it_would_show_nothing(network):
    ProbedLink(network, Evidence.CONNECT).prepare(REQUESTS_LOST)
    assert network.open_connections() == []


def test_a_refusal_before_a_cut_shows_in_the_reading(network):
    link = ProbedLink(network, Evidence.ANSWER)
    network.routes[PROXY] = REFUSING
    assert link.cut(REQUESTS_LOST, REFUSING).code == "rrr"


@pytest.mark.parametrize("state", ["working", "requests lost"])
def test_an_unchanged_link_needs_no_new_connection_until_the_target_closes_the_old_ones(network, state):
    link = ProbedLink(network)
    code = link.cut(*STATES[state]).code
    used = network.connections_to(PROXY)
    assert (link.read().code, network.connections_to(PROXY)) == (code, used)
    for connection in used:
        connection.deliver(CLOSE)
    assert link.read().new.code == code
    assert len(network.open_connections()) == 1


def test_a_closed_connection_is_replaced_before_a_cut(network):
    link = ProbedLink(network)
    network.open_connections()[0].deliver(CLOSE)
    assert link.cut(REQUESTS_LOST, LOST).existing.code == "oss"


def test_a_probe_that_meets_an_idle_timeout_is_repeated_on_a_connection_that_is_then_kept(network):
    link = ProbedLink(network)
    network.open_connections()[0].own_route = Route(reply=CLOSE)
    reading = link.read()
    assert (reading.new.code, reading.existing.code) == ("ooo", "ooo")


def test_a_link_that_was_assumed_to_work_is_probed_before_its_first_cut(network):
    link = ProbedLink(network)
    link.prober.forget([LINK.name])
    link.prober.assume_working([LINK])
    link.prepare(REQUESTS_LOST)
    (existing,) = network.open_connections()
    assert existing.request


@pytest.mark.parametrize("later_effects", [REQUESTS_LOST, REQUESTS_LOST | REPLIES_LOST])
def test_an_old_probe_that_leaks_outweighs_newer_silent_ones(network, later_effects):
    link = ProbedLink(network)
    link.cut(REQUESTS_LOST, LOST)
    network.open_connections()[-1].release()
    assert link.cut(later_effects, LOST).code == "ool/oss"


def test_the_newest_probe_outweighs_older_silent_ones(network):
    link = ProbedLink(network)
    link.cut(REQUESTS_LOST, LOST)
    assert link.cut(REQUESTS_LOST, Route(reply_s=NEVER)).code == "oos"


def test_the_silent_probes_of_a_cut_do_not_count_after_its_heal(network):
    link = ProbedLink(network)
    link.cut(REQUESTS_LOST, LOST)
    link.effects, network.routes[PROXY] = NO_EFFECTS, Route()
    assert link.read(is_changed=True).code == "ooo"


def test_only_the_newest_silent_probes_stay_open(network):
    link = ProbedLink(network)
    for _ in range(SILENT_PROBES_MAX):
        link.cut(REQUESTS_LOST, LOST)
    assert network.open_connections() == network.connections_to(PROXY)[-SILENT_PROBES_MAX:]


@pytest.mark.parametrize("evidence", [Evidence.PROBE, Evidence.ANSWER])
@pytest.mark.parametrize("fate", ["released", "closed", "lost"])
def test_the_end_of_a_hold_must_deliver_the_held_probes(network, fate, evidence):
    link = ProbedLink(network, evidence)
    link.cut(frozenset({Effect(EffectKind.HELD, Stream.UPSTREAM)}), LOST)
    assert link.prober.await_held_probes([LINK], {LINK.name: REPLIES_LOST}) == []
    for connection in network.open_connections():
        if fate == "released":
            connection.release(after_s=1)
        elif fate == "closed":
            connection.deliver(CLOSE)
    is_delivered = fate == "released" or (fate, evidence) == ("closed", Evidence.ANSWER)
    undelivered = link.prober.await_held_probes([LINK], {LINK.name: NO_EFFECTS})
    assert undelivered == ([] if is_delivered else [LINK.name])


FAILURES = {
    "silent": LOST,
    "refused": REFUSING,
    "timed out": Route(connect_s=NEVER),
    "503": Route(reply=b"HTTP/1.1 503 Busy\r\n\r\n"),
}


@pytest.mark.parametrize("failure", FAILURES)
@pytest.mark.parametrize("address", [CONTROL, SERVER], ids=["control probe", "query of arrivals"])
@pytest.mark.parametrize("effects", [NO_EFFECTS, REQUESTS_LOST], ids=["heal", "cut"])
def test_the_silence_of_a_failing_target_says_nothing_about_its_link(network, effects, address, failure):
    link = ProbedLink(network)
    network.routes[address] = FAILURES[failure]
    with pytest.raises(TargetNotAnswering, match=in_order(SERVER, failure)):
        link.cut(effects, LOST)
    assert network.open_connections() == []


def test_a_working_link_needs_neither_a_control_probe_nor_a_query(network):
    link = ProbedLink(network)
    network.routes[CONTROL] = network.routes[SERVER] = LOST
    assert link.read().code == "ooo"


def test_the_reply_of_another_server_does_not_verify_a_heal(network):
    link = ProbedLink(network)
    with pytest.raises(TargetNotAnswering, match=LINK.name):
        link.cut(NO_EFFECTS, Route(reply=b"HTTP/1.1 200 OK\r\n\r\n"))


def test_a_port_that_may_close_is_left_out_if_it_closes_during_the_round(network, monkeypatch):
    link = ProbedLink(network, Evidence.CONNECT, replace(LINK, sometimes_closed=True))
    network.routes[SERVER] = REFUSING
    monkeypatch.setattr(targets, "accepts", Mock(side_effect=[True, False]))
    assert link.read() == Reading()


@pytest.mark.parametrize(("port", "remedy"), [("gossip", "sometimes_closed"), ("", "netns")])
def test_a_port_that_never_opens_is_reported_with_its_remedy(network, port, remedy):
    network.routes[SERVER] = REFUSING
    with pytest.raises(TargetNotAnswering, match=f"{port}.*{SERVER}.*{remedy}"):
        ProbedLink(network, Evidence.CONNECT, replace(LINK, port=port))


@pytest.mark.parametrize("restarted", ["s1", "s2"])
def test_only_a_restarted_target_gets_time_to_start(network, restarted):
    link = ProbedLink(network, Evidence.CONNECT)
    link.targets.mark_starting(restarted)
    network.routes[SERVER] = REFUSING
    with pytest.raises(TargetNotAnswering):
        link.cut(REQUESTS_LOST, LOST)
    assert (network.clock.elapsed_s >= targets.START_TIMEOUT_S) == (restarted == "s2")


@pytest.mark.parametrize(("channel", "calls"), [(Channel.PEER, 1), (Channel.CLIENT, 1), (Channel.PORT, 0)])
def test_the_probe_of_a_user_is_recorded_once_and_only_on_the_main_port(network, recorder, channel, calls):
    link = ProbedLink(network, Evidence.ANSWER, replace(LINK, channel=channel))
    link.targets.mark_starting("s2")
    link.read()
    assert recorder.call_count == calls


@pytest.mark.parametrize("after_s", [0.001, 1])
def test_a_greeting_that_passes_a_cut_is_no_leak(network, monkeypatch, after_s):
    link = ProbedLink(network, Evidence.ANSWER)
    monkeypatch.setattr(targets, "sends_greeting", lambda _, size: size <= len(b"hello"))
    network.routes[CONTROL] = Route(reply=b"hello, pong")
    assert link.cut(REQUESTS_LOST, Route(reply=b"hello", reply_s=after_s)).code == "o*s"
    network.clock.pause(after_s)
    assert link.read().code == "o*s"
    assert link.cut(REQUESTS_LOST, Route(reply=b"hello, pong")).code == "o*o"


def test_a_server_of_an_unknown_protocol_gets_only_its_own_requests(network):
    ProbedLink(network, Evidence.ANSWER).cut(REQUESTS_LOST, LOST)
    assert {connection.request for connection in network.connections} - {b""} == {b"ping"}
