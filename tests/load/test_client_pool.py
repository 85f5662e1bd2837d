"""When the clients of a load send, how they count errors, and what they write to their sample file."""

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

from cutheal.harness.http.client import ApiError, HttpClient, Unreachable
from cutheal.harness.load.client_pool import ClientPool
from cutheal.harness.load.error_kinds import error_kind
from cutheal.harness.load.latencies import Latencies
from cutheal.harness.load.load_client import LoadClient, LoadOperation
from cutheal.harness.load.load_plan import LoadPlan, scheduled_times_s
from cutheal.harness.load.samples import CompletedCall, SampleWriter, read_samples
from cutheal.harness.machine.waits.waiting import wait_for
from tests.load.fake_program import FakeProgram, Refused, node_plans

DEADLINE_S = 30.0


class StartedPool:
    """All clients of a plan, running in this process."""

    def __init__(self, directory: Path, operation: LoadOperation, **plan: Any) -> None:
        load_plan = LoadPlan(**plan)
        self.begin = time.monotonic()
        self.path = directory / "main.jsonl"
        self.writer = SampleWriter(self.path, self.begin)
        self.program = FakeProgram()
        program: Any = self.program
        clients = [LoadClient(number, node_plans(2), program, seed=0) for number in range(load_plan.clients)]
        self.pool = ClientPool(load_plan, clients, operation, self.writer)
        self.pool.start()

    def wait_done(self, count: int) -> None:
        wait_for(f"{count} calls", lambda: self.writer.done, lambda done: done >= count, DEADLINE_S)

    def stop(self) -> list[dict[str, Any]]:
        assert self.pool.stop() == []
        return read_samples(self.path)


def test_latency_counts_from_the_scheduled_time(tmp_path: Path) -> None:
    """One response takes 0.3 s. The requests that were due meanwhile are charged with their delay."""
    calls = []

    def first_is_slow(_: LoadClient) -> None:
        calls.append(time.monotonic())
        if len(calls) == 1:
            until = calls[0] + 0.3
            wait_for("0.3 s to pass", time.monotonic, lambda now: now >= until, DEADLINE_S)

    started = StartedPool(tmp_path, first_is_slow, clients=1, rate_per_real_s=100)
    started.wait_done(40)
    lines = started.stop()
    late = Latencies.merged(bucket["ok"] for line in lines[:-1] for bucket in line["buckets"].values())
    served = Latencies.merged(line["service"] for line in lines[:-1])
    assert late.count == served.count >= 40
    assert late.ms(100 * (1 - 15 / late.count)) >= 100  # those due in the first 0.2 s: 20 at least
    assert served.ms(50) < late.max_ms


def test_scheduled_requests_that_were_never_sent_are_counted(tmp_path: Path) -> None:
    """The only client waits for a response until the end."""
    response = threading.Event()
    started = StartedPool(tmp_path, lambda _: response.wait(DEADLINE_S), clients=1, rate_per_real_s=1000)
    until = started.begin + 0.1
    wait_for("0.1 s to pass", time.monotonic, lambda now: now >= until, DEADLINE_S)
    started.pool.stop_sending()
    response.set()
    assert started.stop()[-1]["unsent"] >= 99


def test_a_closed_loop_continues_after_errors_and_counts_them(tmp_path: Path) -> None:
    """Clients are assigned round-robin, and their connections are closed at the end."""
    calls = Counter[tuple[int, str]]()
    errors = {1: Refused("no response"), 2: AssertionError("an empty list"), 3: OSError("no route")}

    def fail_all_but_client_0(client: LoadClient) -> None:
        calls[client.number, client.api.node] += 1
        if client.number in errors:
            raise errors[client.number]

    started = StartedPool(tmp_path, fail_all_but_client_0, clients=4)
    started.wait_done(20)
    wait_for("all clients", lambda: len(calls), lambda count: count == 4, DEADLINE_S)
    lines = started.stop()
    assert set(calls) == {(0, "s1"), (1, "s2"), (2, "s1"), (3, "s2")}
    assert sum(calls.values()) == started.writer.done + started.writer.failed
    assert len(started.program.apis) == 4
    assert not any(api.is_open for api in started.program.apis)
    examples = {kind: text for line in lines[:-1] for kind, text in line["examples"].items()}
    assert examples["Refused"] == "Refused: no response"
    assert set(examples) == {"Refused", "wrong answer", "OSError"}
    assert started.pool.test_error is None


def test_a_bug_in_the_operation_stops_the_load_at_once(tmp_path: Path) -> None:
    def buggy(client: LoadClient) -> None:
        client.number.no_such_thing  # type: ignore[attr-defined]  # noqa: B018 - this is the bug

    started = StartedPool(tmp_path, buggy, clients=2)
    wait_for("the error", lambda: started.pool.test_error, bool, DEADLINE_S)
    lines = started.stop()
    assert isinstance(started.pool.test_error, AttributeError)
    assert "no_such_thing" in lines[-1]["test_error"]
    assert (started.writer.done, started.writer.failed) == (0, 0)


def test_each_client_has_its_own_reproducible_random() -> None:
    program: Any = FakeProgram()
    first, same, other = (LoadClient(number, node_plans(1), program, seed=3) for number in (1, 1, 2))
    assert first.random.random() == same.random.random() != other.random.random()
    assert first.nodes == ("s1",)


def kind_of_get(port: int, timeout_real_s: float = 20.0) -> str:
    """Return the error kind of a GET request that fails."""
    client = HttpClient(f"http://127.0.0.1:{port}", timeout_real_s)
    with pytest.raises(Unreachable) as raised:
        client.get("/")
    client.close()
    return error_kind(raised.value)


def test_timeouts_closes_resets_and_refusals_are_distinguished() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        port = listener.getsockname()[1]
        assert kind_of_get(port, timeout_real_s=0.05) == "timed out"
        listener.accept()[0].close()
        for linger, kind in ((0, "closed"), (1, "reset")):
            request = pool.submit(kind_of_get, port)
            with listener.accept()[0] as connection:
                connection.recv(65536)
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", linger, 0))
            assert request.result() == kind
    assert kind_of_get(port) == "refused"


def test_other_errors_are_named_by_status_or_exception_type() -> None:
    response = requests.Response()
    response.status_code = 500
    errors = [ApiError(503, "busy", "GET /"), requests.HTTPError("no", response=response)]
    kinds = [error_kind(error) for error in (*errors, AssertionError("an empty list"), KeyError("x"))]
    assert kinds == ["503", "500", "wrong answer", "KeyError"]


def test_a_sample_has_latencies_errors_and_the_stall(tmp_path: Path) -> None:
    """The samples are followed by a closing line."""
    path, begin = tmp_path / "gw0.jsonl", time.monotonic()
    writer = SampleWriter(path, begin)
    writer.start()
    writer.add(CompletedCall(begin + 0.05, latency_real_s=0.030, service_real_s=0.010))
    writer.add(
        CompletedCall(
            begin + 0.15, latency_real_s=0.2, service_real_s=0.2, error_kind="503", error_message="503 busy"
        )
    )
    writer.close(unsent=4)
    lines = read_samples(path)
    assert (writer.done, writer.failed) == (1, 1)
    assert lines[-1] == {"unsent": 4, "test_error": None}
    buckets = {number: bucket for line in lines[:-1] for number, bucket in line["buckets"].items()}
    assert Latencies.merged([buckets["0"]["ok"]]).ms(50) == pytest.approx(30, rel=0.001)
    assert buckets["1"]["errors"] == {"503": 1}
    assert all(line["stall_ms"] >= line["stall_worst_ms"] >= 0 for line in lines[:-1])
    assert sum(Latencies.merged([line["service"]]).count for line in lines[:-1]) == 1
    assert {"503": "503 busy"} in [line["examples"] for line in lines[:-1]]


def test_all_clients_together_send_evenly() -> None:
    plan = LoadPlan(clients=3, rate_per_real_s=30)
    turns = [list(islice(scheduled_times_s(plan, client), 4)) for client in range(3)]
    assert turns[0] == pytest.approx([0.0, 0.1, 0.2, 0.3])
    together = sorted(moment for client in turns for moment in client)
    assert together == pytest.approx([number / 30 for number in range(12)])


def test_poisson_arrivals_keep_the_rate_with_reproducible_random_gaps() -> None:
    plan = LoadPlan(clients=2, rate_per_real_s=200, arrivals="poisson", seed=7)
    first, again = (list(islice(scheduled_times_s(plan, 0), 2000)) for _ in range(2))
    assert first == again
    assert list(islice(scheduled_times_s(plan, 1), 10)) != first[:10]
    assert first[-1] / 2000 == pytest.approx(2 / 200, rel=0.1)
    gaps = [late - early for early, late in pairwise(first)]
    assert min(gaps) < 0.001
    assert max(gaps) > 0.03
