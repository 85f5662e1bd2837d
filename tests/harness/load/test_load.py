"""Clients of a load: when they send, what they count, and what is left of it on disk."""

import socket
import struct
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import islice, pairwise
from pathlib import Path
from typing import Any

import pytest
import requests

from cutheal.harness.http_client import ApiError, HttpClient, Unreachable
from cutheal.harness.load.crowd import Crowd, LoadClient, LoadOperation, kind_of
from cutheal.harness.load.plan import LoadPlan, intended_real_s
from cutheal.harness.load.result import HIGHEST_US, CallDone, Latencies, SampleWriter, read_samples
from cutheal.harness.processes.waiting import wait_for
from tests.harness.load.doubles import Imagined, Refused, node_plans

# Clients keep their schedule whatever the answers do, count errors, and give mistakes back.

PLENTY_REAL_S = 30.0


class Loaded:
    """A crowd of all clients of a plan, in this process."""

    def __init__(self, folder: Path, operation: LoadOperation, **plan: Any) -> None:
        load_plan = LoadPlan(**plan)
        self.begin = time.monotonic()
        self.path = folder / "main.jsonl"
        self.writer = SampleWriter(self.path, self.begin)
        self.program = Imagined()
        program: Any = self.program
        clients = [LoadClient(number, node_plans(2), program, seed=0) for number in range(load_plan.clients)]
        self.crowd = Crowd(load_plan, clients, operation, self.writer)
        self.crowd.start()

    def wait_done(self, count: int) -> None:
        wait_for(f"{count} calls", lambda: self.writer.done, lambda done: done >= count, PLENTY_REAL_S)

    def stop(self) -> list[dict[str, Any]]:
        assert self.crowd.stop() == []
        return read_samples(self.path)


def test_latency_counts_from_the_intended_send(tmp_path: Path) -> None:
    """One answer takes 0.3 s; the sends that were due meanwhile come late, and that is their latency."""
    calls = []

    def first_is_slow(_: LoadClient) -> None:
        calls.append(time.monotonic())
        if len(calls) == 1:
            until = calls[0] + 0.3
            wait_for("0.3 s to pass", time.monotonic, lambda now: now >= until, PLENTY_REAL_S)

    loaded = Loaded(tmp_path, first_is_slow, clients=1, rate_per_real_s=100)
    loaded.wait_done(40)
    lines = loaded.stop()
    late = Latencies.merged(bucket["ok"] for line in lines[:-1] for bucket in line["buckets"].values())
    served = Latencies.merged(line["service"] for line in lines[:-1])
    assert late.count == served.count >= 40
    assert late.ms(100 * (1 - 15 / late.count)) >= 100  # those due in the first 0.2 s: 20 at least
    assert served.ms(50) < late.max_ms


def test_sends_that_were_due_and_never_made_are_counted(tmp_path: Path) -> None:
    """The only client waits for an answer until the end."""
    answer = threading.Event()
    loaded = Loaded(tmp_path, lambda _: answer.wait(PLENTY_REAL_S), clients=1, rate_per_real_s=1000)
    until = loaded.begin + 0.1
    wait_for("0.1 s to pass", time.monotonic, lambda now: now >= until, PLENTY_REAL_S)
    loaded.crowd.stop_sending()
    answer.set()
    assert loaded.stop()[-1]["unsent"] >= 99


def test_a_closed_loop_goes_on_and_counts_errors(tmp_path: Path) -> None:
    """Clients are dealt to nodes in turn, each over a connection of its own, closed at the end.

    What an operation finds wrong itself is counted too: an assertion, or a client of its own.
    """
    asked = Counter[tuple[int, str]]()
    errors = {1: Refused("nobody is at home"), 2: AssertionError("an empty list"), 3: OSError("no route")}

    def only_one_is_answered(client: LoadClient) -> None:
        asked[client.number, client.api.node] += 1
        if client.number in errors:
            raise errors[client.number]

    loaded = Loaded(tmp_path, only_one_is_answered, clients=4)
    loaded.wait_done(20)
    wait_for("all clients", lambda: len(asked), lambda count: count == 4, PLENTY_REAL_S)
    lines = loaded.stop()
    assert set(asked) == {(0, "s1"), (1, "s2"), (2, "s1"), (3, "s2")}
    assert sum(asked.values()) == loaded.writer.done + loaded.writer.failed
    assert len(loaded.program.apis) == 4
    assert not any(api.is_open for api in loaded.program.apis)
    examples = {kind: text for line in lines[:-1] for kind, text in line["examples"].items()}
    assert examples["Refused"] == "Refused: nobody is at home"
    assert set(examples) == {"Refused", "wrong answer", "OSError"}
    assert loaded.crowd.mistake is None


def test_a_mistake_in_the_operation_ends_the_load(tmp_path: Path) -> None:
    """It is no answer of the system under test, so nobody should wait for the end to hear of it."""

    def mistaken(client: LoadClient) -> None:
        client.number.no_such_thing  # type: ignore[attr-defined]  # noqa: B018 - that is the mistake

    loaded = Loaded(tmp_path, mistaken, clients=2)
    wait_for("the mistake", lambda: loaded.crowd.mistake, bool, PLENTY_REAL_S)
    lines = loaded.stop()
    assert isinstance(loaded.crowd.mistake, AttributeError)
    assert "no_such_thing" in lines[-1]["mistake"]
    assert (loaded.writer.done, loaded.writer.failed) == (0, 0)


def test_random_is_the_clients_own_and_the_same_again() -> None:
    """Drawn from the load's seed and the client's number."""
    program: Any = Imagined()
    first, same, other = (LoadClient(number, node_plans(1), program, seed=3) for number in (1, 1, 2))
    assert first.random.random() == same.random.random() != other.random.random()
    assert first.nodes == ("s1",)


# Errors have the kind that an operator would give them, however deep the one that tells is wrapped.


def asked(port: int, timeout_real_s: float = 20.0) -> str:
    """The kind of what a node's client raises."""
    client = HttpClient(f"http://127.0.0.1:{port}", timeout_real_s)
    with pytest.raises(Unreachable) as raised:
        client.get("/")
    client.close()
    return kind_of(raised.value)


def test_whoever_gets_no_answer_is_told_why() -> None:
    """Nobody serves the connection, or it is closed or reset behind the request, or nobody listens."""
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        port = listener.getsockname()[1]
        assert asked(port, timeout_real_s=0.05) == "timed out"
        listener.accept()[0].close()
        for linger, kind in ((0, "closed"), (1, "reset")):
            told = pool.submit(asked, port)
            with listener.accept()[0] as connection:
                connection.recv(65536)
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", linger, 0))
            assert told.result() == kind
    assert asked(port) == "refused"


def test_every_other_error_has_a_name() -> None:
    """An answer that is one has its status, of our own client and of requests."""
    answer = requests.Response()
    answer.status_code = 500
    errors = [ApiError(503, "busy", "GET /"), requests.HTTPError("no", response=answer)]
    kinds = [kind_of(error) for error in (*errors, AssertionError("an empty list"), KeyError("x"))]
    assert kinds == ["503", "500", "wrong answer", "KeyError"]


# Latencies are kept, written down once a second, and survive the death of who wrote them.


def test_histograms_merge() -> None:
    """What was written in parts is one again, and nothing is dropped, however long."""
    whole = Latencies(range(1, 2_000))
    parts = [Latencies(range(1, 1_000)).encoded(), "", Latencies(range(1_000, 2_000)).encoded()]
    merged = Latencies.merged(parts)
    assert merged.as_json() == whole.as_json()
    assert merged.ms(50) == pytest.approx(1.0, rel=0.001)
    assert Latencies([HIGHEST_US * 5]).max_ms == pytest.approx(HIGHEST_US / 1000, rel=0.001)
    assert Latencies.merged([]).as_json()["p99"] == 0


def test_a_sample_has_latencies_errors_and_the_stall(tmp_path: Path) -> None:
    """One line for what was done, and a last one that says that nothing more will come."""
    path, begin = tmp_path / "gw0.jsonl", time.monotonic()
    writer = SampleWriter(path, begin)
    writer.start()
    writer.add(CallDone(begin + 0.05, latency_real_s=0.030, service_real_s=0.010))
    writer.add(
        CallDone(begin + 0.15, latency_real_s=0.2, service_real_s=0.2, error="503", example="503 busy")
    )
    writer.close(unsent=4)
    lines = read_samples(path)
    assert (writer.done, writer.failed) == (1, 1)
    assert lines[-1] == {"unsent": 4, "mistake": ""}
    buckets = {number: bucket for line in lines[:-1] for number, bucket in line["buckets"].items()}
    assert Latencies.merged([buckets["0"]["ok"]]).ms(50) == pytest.approx(30, rel=0.001)
    assert buckets["1"]["errors"] == {"503": 1}
    assert all(line["stall_ms"] >= line["stall_worst_ms"] >= 0 for line in lines[:-1])
    assert sum(Latencies.merged([line["service"]]).count for line in lines[:-1]) == 1
    assert {"503": "503 busy"} in [line["examples"] for line in lines[:-1]]


# When clients mean to send.


def test_all_clients_together_send_evenly() -> None:
    """Each has its own turns; together they keep the rate."""
    plan = LoadPlan(clients=3, rate_per_real_s=30)
    turns = [list(islice(intended_real_s(plan, client), 4)) for client in range(3)]
    assert turns[0] == pytest.approx([0.0, 0.1, 0.2, 0.3])
    together = sorted(moment for client in turns for moment in client)
    assert together == pytest.approx([number / 30 for number in range(12)])


def test_poisson_arrivals_have_the_rate_and_no_rhythm() -> None:
    """Exponential gaps, drawn from the seed: the same again, another for another client."""
    plan = LoadPlan(clients=2, rate_per_real_s=200, arrivals="poisson", seed=7)
    first, again = (list(islice(intended_real_s(plan, 0), 2000)) for _ in range(2))
    assert first == again
    assert list(islice(intended_real_s(plan, 1), 10)) != first[:10]
    assert first[-1] / 2000 == pytest.approx(2 / 200, rel=0.1)
    gaps = [late - early for early, late in pairwise(first)]
    assert min(gaps) < 0.001
    assert max(gaps) > 0.03
