"""A sweep reports each planted bug of the sample project, and none of their correct twins."""

import pytest

from tests.sweep.sample_project import PytestRun, SampleProject

pytestmark = pytest.mark.takes_long


@pytest.fixture(scope="module")
def stock_sweep(tmp_path_factory: pytest.TempPathFactory, shop_redis_port: int) -> PytestRun:
    return SampleProject(tmp_path_factory.mktemp("stock"), shop_redis_port).sweep("checks/stock_checks.py")


def kinds_by_function(run: PytestRun) -> dict[str, str]:
    return {
        finding["site"]["frames"][0]["function"].split(".")[0]: finding["kind"] for finding in run.findings
    }


def test_unsafe_retries_and_duplicate_writes_are_found_and_their_twins_are_not(
    stock_sweep: PytestRun,
) -> None:
    assert kinds_by_function(stock_sweep) == {
        "buggy_lock": "unsafe_retry",
        "buggy_take_ticket": "unsafe_retry",
        "buggy_count_view": "duplicate_write",
        "buggy_log_view": "duplicate_write",
        "buggy_restock": "duplicate_write",
    }
    assert set(stock_sweep.statuses) == {"tried"}
    assert (stock_sweep.exit_code, stock_sweep.report["advice"], stock_sweep.report["unconfirmed"]) == (
        1,
        [],
        [],
    )


def test_findings_are_grouped_by_the_frame_that_retries(stock_sweep: PytestRun) -> None:
    sizes = {group["cause"]["function"]: len(group["findings"]) for group in stock_sweep.report["groups"]}
    assert sizes == {"buggy_lock": 1, "buggy_take_ticket": 1, "retrying": 2, "buggy_restock": 2}


def test_a_call_site_that_two_tests_reach_is_tried_once(stock_sweep: PytestRun) -> None:
    sites = [
        site for site in stock_sweep.report["sites"] if "buggy_count_view" in str(site["site"]["frames"])
    ]
    assert [site["requests"] for site in sites] == [2]


def test_a_finding_lists_the_faulted_request_and_its_repeat_without_bodies(stock_sweep: PytestRun) -> None:
    requests = stock_sweep.finding_in("test_buggy_lock")["requests"]
    assert [(item["label"], item["outcome"], item["is_repeat"], item["body"]) for item in requests] == [
        ("SET", "reply_lost", False, None),
        ("SET", "delivered", True, None),
    ]


def test_the_safety_notice_precedes_the_findings(stock_sweep: PytestRun) -> None:
    assert stock_sweep.output.index("leave data behind") < stock_sweep.output.index("--cutheal-fault=")


@pytest.mark.slow
def test_a_transaction_counts_as_a_duplicate_only_if_it_commits_twice(sql_shop: SampleProject) -> None:
    """`buggy_pay` also gives up silently during an outage."""
    run = sql_shop.sweep("checks/payment_checks.py")
    assert [(item["kind"], item["site"]["label"], item["test"]) for item in run.findings] == [
        ("lost_write", "INSERT payments", "checks/payment_checks.py::test_buggy_pay"),
        ("duplicate_write", "COMMIT", "checks/payment_checks.py::test_buggy_pay"),
    ]
    assert [advice["kind"] for advice in run.report["advice"]] == ["no_timeout"]


@pytest.mark.slow
@pytest.mark.parametrize("framework", ["django", "flask", "starlette"])
def test_partial_writes_and_4xx_statuses_are_found_and_their_twins_are_not(
    sql_shop: SampleProject, framework: str
) -> None:
    pytest.importorskip(framework)
    run = sql_shop.sweep(f"checks/{framework}_checks.py")
    user = "{user}" if framework == "starlette" else "<user>"
    assert [(finding["kind"], finding["site"]["endpoint"]) for finding in run.findings] == [
        ("partial_write", f"POST /buggy/orders/{user}"),
        ("wrong_status", f"POST /buggy/login/{user}"),
    ]
    assert run.report["groups"][0]["cause"]["function"] == "buggy_order"
    assert set(run.statuses) == {"tried"}
    for finding in run.findings:
        repeated = sql_shop.reproduce(finding)
        assert repeated.exit_code == 1
        assert finding["explanation"][0] in repeated.output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("client", "advice"),
    [("correct", []), ("without_timeout", ["no_timeout"]), ("without_idle_check", ["dead_connections"])],
)
def test_advice_about_a_client_does_not_fail_the_sweep(
    shop: SampleProject, client: str, advice: list[str]
) -> None:
    run = shop.sweep(f"checks/client_checks.py::test_echo[{client}]")
    assert ([item["kind"] for item in run.report["advice"]], run.findings, run.exit_code) == (advice, [], 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("client", "kinds"),
    [
        ("correct", []),
        ("keeping_timed_out_connection", ["misdelivered_reply"]),
        ("never_reconnecting", ["no_recovery"]),
    ],
)
def test_any_sweep_finds_clients_that_do_not_recover_and_only_a_deep_one_finds_late_replies(
    shop: SampleProject, client: str, kinds: list[str]
) -> None:
    test = f"checks/client_checks.py::test_echo[{client}]"
    by_default = [kind for kind in kinds if kind != "misdelivered_reply"]
    assert [finding["kind"] for finding in shop.sweep(test).findings] == by_default
    run = shop.sweep(test, "--cutheal-sweep-deep")
    assert [finding["kind"] for finding in run.findings] == kinds
    assert [shop.reproduce(finding).exit_code for finding in run.findings] == [1] * len(kinds)
