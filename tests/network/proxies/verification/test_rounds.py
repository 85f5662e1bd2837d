"""A round waits long enough to tell silence from a slow reply, and no longer."""

import errno

import pytest

from cutheal.harness.network.proxies.verification.matrix import StepOutcome
from cutheal.harness.network.proxies.verification.probe_protocols import HttpProbe, RecordedProbe
from cutheal.harness.network.proxies.verification.probe_rounds import (
    SILENCE_WINDOW_FACTOR,
    SILENCE_WINDOW_MIN_S,
    TIMED_CONCURRENCY,
    ProbeExchange,
    await_outcomes,
    run_round,
)
from tests.network.proxies.verification.network import CLOSE, NEVER, Network, Route

TIMEOUT_S = 0.9
LOST = Route(request_s=NEVER)
OK_HEAD = b"HTTP/1.1 200 OK\r\n"


def over(network: Network, route: Route) -> ProbeExchange:
    address = f"127.0.0.1:{len(network.routes) + 1}"
    network.routes[address] = route
    return ProbeExchange(address=address, request=b"ping", protocol=RecordedProbe(b"ping"))


OUTCOMES = {
    "reply": (Route(reply_s=0.1), "ok", "ok"),
    "slow connection": (Route(connect_s=0.05, reply_s=0.05), "ok", "ok"),
    "refusal": (Route(connect_s=0.1, connect_error=errno.ECONNREFUSED), "refused", "refused"),
    "reset while connecting": (Route(connect_s=0.1, connect_error=errno.ECONNRESET), "reset", "reset"),
    "reset": (Route(reply_s=0.1, reply=ConnectionResetError), "ok", "reset"),
    "close": (Route(reply_s=0.1, reply=CLOSE), "ok", "closed"),
    "no reply": (LOST, "ok", None),
    "no connection": (Route(connect_s=NEVER), None, None),
}


@pytest.mark.parametrize(("route", "connect", "outcome"), OUTCOMES.values(), ids=OUTCOMES)
def test_an_exchange_lasts_until_its_outcome_or_the_timeout(network, route, connect, outcome):
    exchange = over(network, route)
    slowest_reply_s = run_round([exchange], (), TIMEOUT_S)
    assert (exchange.connect, exchange.outcome, exchange.succeeded) == (connect, outcome, outcome == "ok")
    assert network.clock.elapsed_s == pytest.approx(0.1 if outcome else TIMEOUT_S)
    assert slowest_reply_s == pytest.approx(0.1 if outcome == "ok" else 0)


@pytest.mark.parametrize(
    ("reply_s", "window_s"), [(0, SILENCE_WINDOW_MIN_S), (0.1, 0.1 * SILENCE_WINDOW_FACTOR)]
)
def test_the_silence_window_grows_with_the_slowest_reply(network, reply_s, window_s):
    prompt = [over(network, Route(reply_s=0)), over(network, Route(reply_s=reply_s))]
    run_round(prompt, [over(network, LOST)], TIMEOUT_S)
    assert network.clock.elapsed_s == pytest.approx(window_s)


def test_the_silence_window_begins_when_the_last_probe_is_sent(network):
    leaking = over(network, Route(connect_s=0.5))
    run_round((), [over(network, LOST), leaking], TIMEOUT_S)
    assert leaking.succeeded


def test_a_first_leak_prolongs_the_round_until_the_last_one(network):
    leaking = [over(network, Route()), over(network, Route(reply_s=0.5))]
    run_round((), leaking, TIMEOUT_S)
    assert all(exchange.succeeded for exchange in leaking)
    assert network.clock.elapsed_s == pytest.approx(0.5)


def test_a_delayed_reply_is_awaited_but_is_not_timed(network):
    delayed = over(network, Route(reply_s=0.5))
    assert run_round((), (), TIMEOUT_S, [delayed]) == 0
    assert delayed.succeeded
    assert network.clock.elapsed_s == pytest.approx(0.5)


@pytest.mark.parametrize(("silent", "delayed"), [(0, 0), (1, 0), (0, 1)])
def test_probes_take_turns_only_if_their_replies_are_timed(network, silent, delayed):
    prompt = [over(network, Route()) for _ in range(10)]
    run_round(prompt, [over(network, LOST)] * silent, TIMEOUT_S, [over(network, Route())] * delayed)
    at_once = sum(exchange.started_at == prompt[0].started_at for exchange in prompt)
    assert at_once == (TIMED_CONCURRENCY if silent or delayed else len(prompt))
    assert all(exchange.succeeded for exchange in prompt)


@pytest.mark.parametrize("reply_s", [0.5, NEVER])
def test_a_started_exchange_is_awaited_until_its_reply_or_the_timeout(network, reply_s):
    exchange = over(network, Route(reply_s=reply_s))
    exchange.start()
    await_outcomes([exchange], TIMEOUT_S)
    assert network.clock.elapsed_s == pytest.approx(min(reply_s, TIMEOUT_S))


def test_a_close_after_the_reply_does_not_change_the_outcome(network):
    exchange = over(network, Route())
    run_round([exchange], (), TIMEOUT_S)
    exchange.sock.deliver(CLOSE)
    exchange.poll()
    assert exchange.outcome is StepOutcome.OK


@pytest.mark.parametrize("reply", [OK_HEAD + b"\r\n", OK_HEAD + b"content-length: 2\r\n\r\nid"])
def test_an_http_reply_is_complete_from_its_last_byte_on(reply):
    is_complete = HttpProbe("/").is_complete
    assert not any(is_complete(reply[:length]) for length in range(len(reply)))
    assert is_complete(reply)
    assert is_complete(reply + b"\n")


def test_only_the_status_200_is_a_success():
    replies = [OK_HEAD, b"HTTP/1.1 200\r\n", b"HTTP/1.1 503 Busy\r\n", b"200\r\n", b""]
    assert list(filter(HttpProbe("/").is_success, replies)) == replies[:2]
