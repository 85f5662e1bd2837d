"""What a sweep finds in code that a test calls directly, with outages and error responses."""

import pytest

from tests.sweep.sample_project import PytestRun, SampleProject

pytestmark = pytest.mark.takes_long

JOB_FINDINGS = {
    "buggy_storm": ("retry_storm", "refuse"),
    "buggy_storm_before_first_request": ("retry_storm", "refuse"),
    "buggy_storm_of_tasks": ("retry_storm", "refuse"),
    "buggy_swallow": ("lost_write", "lose_request"),
    "buggy_swallow_after_retry": ("lost_write", "refuse"),
    "buggy_lock_without_expiry": ("no_recovery", "lose_request"),
    "buggy_dying_thread": ("no_recovery", "lose_request"),
    "buggy_quitting_thread": ("no_recovery", "lose_request"),
    "buggy_dying_task": ("no_recovery", "lose_request"),
}
API_FINDINGS = {
    "buggy_ignore_status": ("lost_write", "respond_503"),
    "buggy_return_error_page": ("error_as_success", "respond_503"),
    "buggy_command_by_get": ("error_as_success", "respond_429"),
    "buggy_ignore_retry_after": ("early_retry", "respond_429"),
    "buggy_consumed_upload": ("altered_retry", "lose_request"),
    "buggy_new_key_each_time": ("duplicate_write", "lose_reply"),
}


def by_function(run: PytestRun) -> dict[str, tuple[str, str]]:
    found = {
        finding["test"].partition("[")[2].rstrip("]"): (finding["kind"], finding["fault"]["kind"])
        for finding in run.findings
    }
    assert len(found) == len(run.findings)
    return found


def pin_all(shop: SampleProject, path: str, run: PytestRun) -> None:
    """Paste the mark of each finding above the parametrized test."""
    marks = "".join(f"{finding['mark']}\n" for finding in run.findings)
    shop.edit(path, "@pytest.mark.parametrize", f"{marks}@pytest.mark.parametrize")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "expected"), [("checks/job_checks.py", JOB_FINDINGS), ("checks/api_checks.py", API_FINDINGS)]
)
def test_only_the_buggy_functions_have_findings_and_fail_with_their_marks(
    shop: SampleProject, path: str, expected: dict[str, tuple[str, str]]
) -> None:
    run = shop.sweep(f"{path}::test_call", "-k", "buggy")
    assert by_function(run) == expected
    correct = shop.sweep(f"{path}::test_call", "-k", "correct")
    assert (correct.findings, set(correct.statuses)) == ([], {"tried"})
    pin_all(shop, path, run)
    output = shop.pytest(f"{path}::test_call", "-rf").output
    failed = {line.partition("[")[2].partition("]")[0] for line in output.splitlines() if "FAILED" in line}
    assert failed == set(expected)
    assert "never fired" not in output
    assert all(f"{kind.replace('_', ' ')}:" in output for kind, _ in expected.values())


@pytest.mark.parametrize(
    ("leaks_after", "faults"),
    [
        pytest.param("reset", ["lose_request"], marks=pytest.mark.slow),
        pytest.param("refusal", ["refuse_once"], marks=pytest.mark.slow),
        ("none", []),
    ],
)
def test_a_pool_that_leaks_one_slot_for_each_fault_does_not_recover(
    shop: SampleProject, leaks_after: str, faults: list[str]
) -> None:
    shop.environment["POOL_LEAKS_AFTER"] = leaks_after
    run = shop.sweep("checks/job_checks.py::test_pool")
    assert [(finding["kind"], finding["fault"]["kind"]) for finding in run.findings] == [
        ("no_recovery", fault) for fault in faults
    ]
    assert all("no recovery:" in shop.reproduce(finding).output for finding in run.findings)


def test_a_line_that_a_test_calls_is_also_tried_in_the_workers_loop(shop: SampleProject) -> None:
    shop.write(
        "shop/own.py",
        """
        import contextlib, redis, threading
        from shop.clients import store

        def take_job(): return store.llen("jobs")

        def work(has_worked):
            while not has_worked.is_set():
                with contextlib.suppress(redis.ConnectionError):
                    take_job()
                    has_worked.set()

        def run_worker():
            worker = threading.Thread(target=work, args=[threading.Event()])
            worker.start()
            worker.join()
        """,
    )
    shop.write(
        "checks/own_checks.py",
        """
        from shop import own

        def test_a_single_step(): own.take_job()
        def test_the_worker(): own.run_worker()
        """,
    )
    (finding,) = shop.sweep("checks/own_checks.py").findings
    assert (finding["kind"], finding["test"]) == ("retry_storm", "checks/own_checks.py::test_the_worker")


def test_a_write_is_tried_in_a_test_in_which_it_succeeds(shop: SampleProject) -> None:
    shop.write(
        "shop/own.py",
        """
        from shop.clients import retrying, store

        def count(): retrying(lambda: store.incr("count"))
        """,
    )
    shop.write(
        "checks/own_checks.py",
        """
        import pytest, redis
        from shop import clients, own

        def test_an_error():
            clients.store.set("count", "text")
            with pytest.raises(redis.ResponseError):
                own.count()

        def test_success(): own.count()
        """,
    )
    (finding,) = shop.sweep("checks/own_checks.py").findings
    assert (finding["kind"], finding["test"]) == ("duplicate_write", "checks/own_checks.py::test_success")


def test_a_retry_in_a_background_thread_says_what_was_written_twice(shop: SampleProject) -> None:
    shop.write(
        "shop/own.py",
        """
        import threading
        from shop.clients import retrying, store

        def send_later():
            sender = threading.Thread(target=retrying, args=[lambda: store.rpush("jobs", "a")])
            sender.start()
            return sender
        """,
    )
    shop.write(
        "checks/own_checks.py",
        """
        from shop import clients, own

        def test_send():
            own.send_later().join()
            assert clients.store.llen("jobs") == 1
        """,
    )
    findings = shop.sweep("checks/own_checks.py").findings
    (finding,) = [finding for finding in findings if finding["kind"] == "unsafe_retry"]
    assert "2 elements" in finding["explanation"][1]


@pytest.mark.slow
def test_a_thread_that_ends_is_reported_although_the_test_then_hangs(shop: SampleProject) -> None:
    shop.write(
        "shop/own.py",
        """
        import queue, threading
        from shop.clients import store

        def consume(lengths):
            for _ in range(2):
                lengths.put(store.llen("jobs"))

        def start_consumer():
            lengths = queue.Queue()
            threading.Thread(target=consume, args=[lengths], daemon=True).start()
            return lengths
        """,
    )
    shop.write("checks/own_checks.py", "from shop import own\ndef test_it(): own.start_consumer().get()")
    (finding,) = shop.sweep("checks/own_checks.py").findings
    assert (finding["kind"], finding["failure"]) == ("no_recovery", "the test hung")


@pytest.mark.slow
def test_a_connection_that_a_fixture_has_opened_need_not_recover(sql_shop: SampleProject) -> None:
    sql_shop.write("shop/own.py", "def count(connection): connection.execute('SELECT * FROM orders')")
    sql_shop.write(
        "checks/own_checks.py",
        """
        import pytest
        from shop import clients, own

        @pytest.fixture(scope="session")
        def connection(): return clients.connect_database(autocommit=True, connect_timeout=30)

        def test_count(connection): own.count(connection)
        """,
    )
    run = sql_shop.sweep("checks/own_checks.py")
    assert (run.findings, run.statuses) == ([], ["tried"])


@pytest.mark.slow
def test_a_call_that_writes_two_tables_needs_a_transaction(sql_shop: SampleProject) -> None:
    pytest.importorskip("psycopg2")
    sql_shop.write(
        "shop/own.py",
        """
        import contextlib, os, psycopg2

        def save(*tables, autocommit):
            port = os.environ["SHOP_POSTGRESQL_PORT"]
            database = psycopg2.connect(host="127.0.0.1", port=port, user="postgres")
            with contextlib.closing(database):
                database.autocommit = autocommit
                database.cursor().execute(f"INSERT INTO {tables[0]} VALUES (1)")
                database.cursor().execute(f"INSERT INTO {tables[1]} VALUES (1)")
                database.commit()

        def buggy_order(): save("orders", "order_lines", autocommit=True)
        def correct_order(): save("orders", "order_lines", autocommit=False)
        def exempt_batch(): save("visits", "visits", autocommit=True)
        """,
    )
    sql_shop.write(
        "checks/own_checks.py",
        """
        import pytest
        from shop import own

        @pytest.mark.parametrize("name", ["buggy_order", "correct_order", "exempt_batch"])
        def test_call(name): getattr(own, name)()
        """,
    )
    run = sql_shop.sweep("checks/own_checks.py")
    assert by_function(run) == {"buggy_order": ("partial_write", "lose_request")}
    _, effect, _harm, _fix = run.findings[0]["explanation"]
    assert [word for word in effect.replace(",", "").split() if word.startswith("order")] == [
        "orders",
        "order_lines",
    ]


def test_a_mocked_sleep_is_named_as_a_blind_spot_and_not_as_an_early_retry(shop: SampleProject) -> None:
    shop.edit("shop/api_client.py", "threading.Event().wait(", "__import__('time').sleep(")
    shop.edit(
        "checks/api_checks.py",
        "name, url):\n",
        "name, url, monkeypatch):\n    monkeypatch.setattr('time.sleep', id)\n",
    )
    run = shop.sweep("checks/api_checks.py", "-k", "correct_honor_retry_after")
    ((blind_spot,),) = [operation["blind_spots"] for operation in run.report["operations"]]
    assert (run.findings, blind_spot["checks"]) == ([], ["retry_storm", "early_retry"])
