"""Workloads and ready-made clients, against correct and faulty stores."""

import json
import sqlite3
import sys
import threading
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path
from threading import Thread
from types import SimpleNamespace
from typing import Any, ClassVar

import pytest

from cutheal import (
    SQL,
    HttpClient,
    Indeterminate,
    Refused,
    Verdict,
    Workload,
    WorkloadPlan,
    http_route,
    read_history,
)
from cutheal.harness.checkers import MODELS, Outcome, check_acknowledged, check_linearizable
from cutheal.harness.checkers.history import Call, HistoryWriter, Json
from cutheal.harness.checkers.model_registry import check_history
from cutheal.harness.checkers.transaction_steps import steps_of
from cutheal.harness.cluster.checks.check_plan import plan_for, scale_plan
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.workload.call_generator import CallGenerator
from cutheal.harness.workload.clients import FunctionClient, Functions
from cutheal.harness.workload.workload import perform, read_each

ENOUGH_REAL_S = 30.0


class Store:
    """A linearizable in-memory store and its clients. It can lose every nth response."""

    asks = "memory"

    def __init__(self, unsure_every: int = 0, closes_after: int = 0, **values: Json) -> None:
        self.values = values
        self.lock = threading.Lock()
        self.unsure_every = unsure_every
        self.closes_after = closes_after
        self.count = 0

    def do(self, call: Call) -> Json:
        with self.lock:
            if self.closes_after and self.count >= self.closes_after:
                raise Refused("closed")
            self.count += 1
            result = self._do(call)
            if self.unsure_every and self.count % self.unsure_every == 0:
                raise Indeterminate("the answer was lost")
            return result

    def _do(self, call: Call) -> Json:
        match call.f:
            case "read":
                return self.values.get(call.key)
            case "write":
                self.values[call.key] = call.value
            case "delete":
                self.values.pop(call.key, None)
            case _:
                old, new = call.value
                if self.values.get(call.key) != old:
                    raise Refused(f"{call.key} is not {old!r}")
                self.values[call.key] = new
        return None

    def close(self) -> None:
        """Nothing to close."""


@pytest.mark.parametrize("verdict", [Verdict.YES, Verdict.NO])
@pytest.mark.parametrize(("model", "mix"), [("map", "read write delete"), ("register", "read write cas")])
def test_an_in_memory_store_is_linearizable_unless_it_loses_data(
    tmp_path: Path, model: str, mix: str, verdict: Verdict
) -> None:
    """The history includes lost responses and failed compare-and-sets."""
    plan = WorkloadPlan(clients=20, keys=["a", "b", "c"], mix=dict.fromkeys(mix.split(), 1))
    store = Store(unsure_every=7, closes_after=300)
    with HistoryWriter(tmp_path / "history.jsonl") as writer:
        with Workload(plan, writer, lambda _: store):
            wait_for("work", lambda: store.count, lambda done: done == 300, ENOUGH_REAL_S)
        store.closes_after = 0
        if verdict is Verdict.NO:
            store.values = {"a": "0.1"}  # as after the first write
        read_each(writer, store, plan.keys, within_real_s=ENOUGH_REAL_S)
    history = read_history(tmp_path / "history.jsonl")
    assert history.count(Outcome.INFO) > 0
    assert {one.f for one in history.operations} == set(plan.mix)
    assert check_linearizable(history.operations, MODELS[model]).verdict is verdict
    assert check_acknowledged(history.operations).verdict is verdict


def test_the_seed_determines_the_requests() -> None:
    def drawn(seed: int, number: int) -> list[Call]:
        calls = CallGenerator(WorkloadPlan(seed=seed), number)
        return [calls.next_call() for _ in range(50)]

    assert drawn(1, 0) == drawn(1, 0)
    assert drawn(1, 0) != drawn(2, 0)
    assert drawn(1, 0) != drawn(1, 1)
    values = [call.value for number in range(20) for call in drawn(1, number) if call.f == "write"]
    assert len(set(values)) == len(values)


def test_a_compare_and_set_expects_the_last_value_that_the_client_saw() -> None:
    calls = CallGenerator(WorkloadPlan(keys=["a"], mix={"cas": 1}), 7)
    assert calls.next_call().value == [None, "7.1"]
    calls.learn(Call(f="read", key="a"), "3.3")
    assert calls.next_call().value == ["3.3", "7.2"]
    calls.learn(Call(f="write", key="a", value="7.9"), None)
    assert calls.next_call().value == ["7.9", "7.3"]
    calls.learn(Call(f="cas", key="a", value=["7.9", "7.3"]), None)
    assert calls.next_call().value == ["7.3", "7.4"]


def test_an_unexpected_client_error_ends_the_workload_and_is_raised(tmp_path: Path) -> None:

    class Broken(Store):
        def do(self, call: Call) -> None:
            raise KeyError(f"a mistake at {call.key}")

    with HistoryWriter(tmp_path / "history.jsonl") as writer:
        workload = Workload(WorkloadPlan(clients=2), writer, lambda _: Broken())
        with pytest.raises(KeyError), workload:
            wait_for("never", lambda: workload.acknowledged, lambda done: done > 0, ENOUGH_REAL_S)


def test_final_reads_are_retried_and_every_attempt_is_recorded(tmp_path: Path) -> None:

    class Slow(Store):
        def do(self, call: Call) -> Json:
            self.count += 1
            if self.count % 3 or call.key == "c":
                raise Refused("no leader")
            return self.values.get(call.key)

    with HistoryWriter(tmp_path / "history.jsonl") as writer:
        read_each(writer, Slow(a=1), ["a", "b"], within_real_s=ENOUGH_REAL_S)
        with pytest.raises(WaitTimeout) as late:
            read_each(writer, Slow(), ["c"], within_real_s=0.01)
    assert "read of c" in str(late.value)
    history = read_history(tmp_path / "history.jsonl")
    assert [one.result for one in history.operations if one.outcome is Outcome.OK] == [1, None]
    assert history.count(Outcome.FAIL) >= 6


# ---- ready-made clients on correct stores: a quirk of a library must not look like a bug in the server ----

S1: Any = SimpleNamespace(name="s1")
KEYS = ["a", "b", "c"]
ENOUGH_WORK = 200
"""After this many acknowledged operations, some client has read a deleted key."""


def database(directory: Path) -> sqlite3.Connection:
    """Open a database that never syncs, since these tests do not cut its power."""
    connection = sqlite3.connect(directory / "db", timeout=30, check_same_thread=False)
    connection.execute("PRAGMA synchronous = OFF")
    return connection


def client(functions: Functions, connect: Callable[[], Any]) -> FunctionClient:
    return FunctionClient(functions, S1, lambda _: connect(), (sqlite3.Error,))


class Depot:
    """Correct in-memory queues, IDs and locks. The holder of a lock is a connection object."""

    queues: ClassVar[defaultdict[str, deque[Json]]] = defaultdict(deque)
    ids = count(1)
    holders: ClassVar[dict[str, Depot]] = {}

    def enqueue(self, key: str, value: Json) -> None:
        self.queues[key].append(value)

    def dequeue(self, key: str) -> Json:
        with suppress(IndexError):
            return self.queues[key].popleft()

    def generate(self, _key: str) -> int:
        return next(self.ids)

    def acquire(self, key: str) -> None:
        if self.holders.setdefault(key, self) is not self:
            raise Refused("somebody has it")

    def release(self, key: str) -> None:
        assert self.holders.pop(key) is self, "only who has it gives it back"


IN_MEMORY: dict[str, Functions] = {
    "delivery": {"enqueue": Depot.enqueue, "dequeue": Depot.dequeue},
    "ids": {"generate": Depot.generate},
    "holder": {"acquire": Depot.acquire, "release": Depot.release},
}


@pytest.mark.parametrize("question", [*SQL, *IN_MEMORY])
def test_a_correct_store_passes_every_model(tmp_path: Path, question: str) -> None:
    """SQLite has one writer at a time, so it satisfies every model."""
    functions = SQL.get(question) or IN_MEMORY[question]
    plan = plan_for(question, functions, WorkloadPlan(clients=3, keys=KEYS, think_real_s=0.001), 1)
    if "write_many" in functions:
        plan = WorkloadPlan(clients=3, keys=KEYS, mix={**plan.mix, "write_many": 2}, think_real_s=0.001)

    def connect() -> Any:
        if question in IN_MEMORY:
            return Depot()
        return database(tmp_path)

    last = client(functions, connect)
    if "setup" in functions:
        last.invoke(functions["setup"], KEYS)
    with HistoryWriter(tmp_path / "history.jsonl") as writer:
        with Workload(plan, writer, lambda _: client(functions, connect)) as work:
            wait_for("some work", lambda: work.acknowledged, lambda done: done > ENOUGH_WORK, 60)
        for key in KEYS if "read" in functions else []:
            perform(writer, f"last-{key}", last, Call(f="read", key=None if question == "bank" else key))
    last.close()
    answer = check_history(question, read_history(tmp_path / "history.jsonl"))
    assert answer.verdict in ({Verdict.YES} if question in SQL else {Verdict.YES, Verdict.UNKNOWN}), answer


def test_the_default_transaction_workload_adds_clients_and_rotates_full_lists(tmp_path: Path) -> None:
    functions = SQL["serializable"]
    plan = plan_for("serializable", functions, None, 1)

    def connect() -> Any:
        return database(tmp_path)

    first = client(functions, connect)
    first.invoke(functions["setup"], plan.keys)
    first.close()
    with (
        HistoryWriter(tmp_path / "history.jsonl") as writer,
        Workload(plan, writer, lambda _: client(functions, connect)) as work,
    ):
        wait_for("some work", lambda: work.acknowledged, lambda done: done > 400, 60)
    history = read_history(tmp_path / "history.jsonl")
    lists = {str(step.key) for one in history.operations for step in steps_of(one)}
    assert {key.partition("/")[2] for key in lists} >= {"1", "2"}
    assert len({int(one.process) % plan.clients for one in history.operations}) > plan.begin_with
    assert check_history("serializable", history).verdict is Verdict.YES


def test_time_dilation_keeps_the_request_rate_per_scaled_second() -> None:
    """A plan with a single client keeps it, because the test may rely on that."""
    several = scale_plan(WorkloadPlan(clients=6, think_real_s=0.01), 2)
    assert (several.clients, several.think_real_s) == (12, 0.005)
    assert scale_plan(WorkloadPlan(clients=1), 2).clients == 1


class Shelf(BaseHTTPRequestHandler):
    """An HTTP store with a JSON value per key. POST appends to a list."""

    kept: ClassVar[dict[str, Any]] = {}

    def answer(self) -> None:
        sent = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "null")
        is_known = self.path in self.kept or self.command in ("PUT", "POST")
        if self.command == "PUT":
            self.kept[self.path] = sent
        elif self.command == "POST":
            self.kept.setdefault(self.path, []).append(sent)
        body = json.dumps(self.kept.get(self.path)).encode()
        if self.command == "DELETE":
            self.kept.pop(self.path, None)
        self.send_response(200 if is_known else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = answer  # noqa: N815 - as http.server calls them

    def log_message(self, *_: object) -> None:
        """Discard the access log."""


def test_an_http_route_works_as_a_register_or_a_set() -> None:
    """A missing key reads as null or as an empty list, and a rejected request counts as failed."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Shelf) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        route = http_route("/shelf/{key}")
        books = client(route["register"], lambda: HttpClient(url))
        assert books.do(Call(f="read", key="a")) is None
        books.do(Call(f="write", key="a", value="0.7"))
        assert books.do(Call(f="read", key="a")) == "0.7"
        books.do(Call(f="delete", key="a"))
        assert books.do(Call(f="read", key="a")) is None
        orders = client(route["set"], lambda: HttpClient(url))
        assert orders.do(Call(f="read", key="b")) == []
        for number in (3, 5):
            orders.do(Call(f="add", key="b", value=number))
        assert orders.do(Call(f="read", key="b")) == [3, 5]
        books.close()
        orders.close()
        server.shutdown()


@pytest.mark.parametrize("path", ["/shelf", "shelf/{key}", "/shelf/{id}"])
def test_a_route_without_a_key_placeholder_is_rejected(path: str) -> None:
    with pytest.raises(ValueError, match=path):
        http_route(path)


@pytest.mark.parametrize(
    "plan", [{"clients": 0}, {"keys": []}, {"keys": "k1"}, {"mix": {"read": 0}}, {"mix": ["read"]}]
)
def test_an_impossible_plan_is_rejected(plan: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(plan))):
        WorkloadPlan(**plan)


def test_retries_of_a_redis_cluster_client_are_disabled() -> None:
    """Up to 5.2, redis-py keeps the retry count of a `RedisCluster` in this attribute. A retried increment
    would count twice.
    """
    redis = SimpleNamespace(cluster_error_retry_attempts=3)
    clients = client({"read": lambda cluster, _: cluster.cluster_error_retry_attempts}, lambda: redis)
    assert clients.do(Call(f="read", key="k")) == 0


class Office(sqlite3.Connection):
    """A connection whose class lives in a submodule of its driver, as in `mysql.connector`."""

    __module__ = "office.connector.pooled"


@pytest.mark.parametrize("style", ["qmark", "named"])
def test_sql_uses_the_drivers_paramstyle_and_survives_a_rejected_statement(
    monkeypatch: pytest.MonkeyPatch, style: str
) -> None:
    """Reconnecting after a rejected statement would lose this in-memory database."""
    module = SimpleNamespace(paramstyle=style, Error=sqlite3.Error, __name__="sqlite3")
    monkeypatch.setitem(sys.modules, "office", SimpleNamespace())
    monkeypatch.setitem(sys.modules, "office.connector", module)
    shop = client(SQL["register"], lambda: sqlite3.connect(":memory:", factory=Office))
    shop.invoke(SQL["register"]["setup"], KEYS)
    shop.do(Call(f="write", key="a", value="tea"))
    with pytest.raises(Refused):
        shop.do(Call(f="write", key="a", value=["no text"]))
    shop.do(Call(f="cas", key="a", value=["tea", "milk"]))
    assert [shop.do(Call(f="read", key=key)) for key in "ab"] == ["milk", None]
    shop.close()


class Line:
    """A connection whose responses lag one request behind after a timeout."""

    opened = 0

    def __init__(self) -> None:
        Line.opened += 1
        self.late: list[str] = []

    def ask(self, question: str) -> str:
        self.late.append(question)
        if question == "slow":
            raise TimeoutError(question)
        return self.late.pop(0)


def test_a_client_reconnects_after_an_error_so_late_responses_are_not_misread() -> None:
    Line.opened = 0
    shop = client({"read": Line.ask}, Line)
    assert shop.do(Call(f="read", key="k1")) == "k1"
    with pytest.raises(Indeterminate, match="slow"):
        shop.do(Call(f="read", key="slow"))
    assert shop.do(Call(f="read", key="k2")) == "k2"
    assert Line.opened == 2


def test_an_unsent_or_refused_request_is_a_definite_failure() -> None:
    """A bug in the test's own function is neither."""

    def connect() -> None:
        raise ConnectionRefusedError

    with pytest.raises(Refused, match="s1"):
        client({"read": print}, connect).do(Call(f="read"))
    with pytest.raises(KeyError):
        client({"read": lambda _, key: {}[key]}, object).do(Call(f="read", key="k"))


def test_coroutine_functions_work_as_clients() -> None:
    """So does a coroutine that connects. Bytes and sets are recorded as JSON."""

    async def connect() -> dict[str, object]:
        return {"k": {b"3", b"x"}}

    async def read(shop: dict[str, object], key: str) -> object:
        return shop[key]

    assert client({"read": read}, connect).do(Call(f="read", key="k")) == [3, "x"]
