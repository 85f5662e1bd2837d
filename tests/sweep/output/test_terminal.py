"""The summary in the terminal, and the annotations that GitHub Actions reads from it."""

from html import unescape
from io import BytesIO, TextIOWrapper
from pathlib import Path

import pytest
from msgspec.structs import replace
from rich.console import Console

from cutheal.harness.sweep.output import github
from cutheal.harness.sweep.output.publish import OutputOptions, publish
from cutheal.harness.sweep.output.review_phrases import NO_TRANSACTIONS
from cutheal.harness.sweep.results import (
    BlindSpot,
    FindingKind,
    Frame,
    OperationResult,
    Server,
    ServerTraffic,
    SiteStatus,
    SweepFinding,
)
from tests.sweep.output.samples import UNTRUSTED, finding, full_sweep, published, sweep, untried


@pytest.fixture(autouse=True)
def outside_github(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("GITHUB_ACTIONS", raising=False)


@pytest.fixture
def job_summary(outside_github: None, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Pretend to run on GitHub Actions, and return the file of the job summary."""
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_WORKSPACE", "/")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary"))
    return tmp_path / "summary"


def test_a_finding_has_its_location_its_explanation_and_an_unwrapped_command() -> None:
    example = finding("reserve")
    lines = published(sweep([example])).output.splitlines()
    assert lines[0].startswith("1,022 requests to Redis at 127.0.0.1:6379")
    assert "UNSAFE RETRY  shop/stock.py:60 in reserve (EXEC)" in lines
    assert f"  {example.explanation[0]}" in lines
    assert any(line.endswith("shop/views.py:12 in checkout") for line in lines)
    assert f"  reproduce: {example.reproduce}" in lines
    assert lines[-1].startswith("1 finding; 1 of 1")


def test_findings_with_one_cause_are_one_report_and_verbose_lists_them_all() -> None:
    findings = [finding(f"write_{number}") for number in range(59)]
    short = published(sweep(findings))
    assert short.new_findings == 59
    assert short.output.count("UNSAFE RETRY") == 1
    assert "redis/retry.py:87" in short.output
    assert len(short.output.splitlines()) < 20
    verbose = published(sweep(findings), verbosity=1).output
    assert all(f"--cutheal-fault={member.fault.id}\n" in verbose for member in findings)


def partial_write(function: str) -> SweepFinding:
    member = finding(function, kind=FindingKind.PARTIAL_WRITE)
    site = replace(member.site, endpoint=f"POST /{function}")
    return replace(member, site=site, cause=Frame("shop/views.py", 7, f"{function}_view"))


def test_a_finding_in_an_endpoint_is_headed_by_the_function_that_has_to_change() -> None:
    lines = published(sweep([partial_write("order")])).output.splitlines()
    (heading,) = [line for line in lines if "POST /order" in line]
    assert "shop/views.py:7 in order_view" in heading
    assert any("shop/stock.py:60 in order (EXEC)" in line for line in lines)


@pytest.mark.parametrize(("make_finding", "reminders"), [(partial_write, 1), (finding, 0)])
def test_only_partial_writes_get_the_advice_to_use_transactions(
    make_finding, reminders: int, job_summary: Path, tmp_path: Path
) -> None:
    page = tmp_path / "sweep.html"
    terminal = published(
        sweep([make_finding("order"), make_finding("bill")], lacks_transactions=True), html_path=page
    ).output
    assert terminal.count(NO_TRANSACTIONS) == reminders
    assert unescape(page.read_text()).count(NO_TRANSACTIONS) == reminders
    assert unescape(job_summary.read_text()).count(NO_TRANSACTIONS) == reminders


def test_a_cause_that_is_in_no_single_function_is_stated_once_instead_of_a_frame() -> None:
    result = sweep([partial_write("order"), partial_write("bill")])
    output = published(replace(result, groups=(replace(result.groups[0], summary="no transactions"),))).output
    assert [output.count(text) for text in ("no transactions", "POST /order", "POST /bill")] == [1, 1, 1]
    assert "retry.py" not in output


def test_operations_that_a_check_could_not_look_at_are_counted_and_listed_with_the_reason() -> None:
    spot = BlindSpot((FindingKind.LOST_WRITE,), "its server is unreadable", "unreadable", "open it")
    operations = (
        OperationResult("POST /checked"),
        OperationResult("POST /blind", blind_spots=(spot,)),
        OperationResult("POST /late", untried_sites=1),
    )
    output = published(sweep([finding("reserve")], operations=operations)).output
    assert f"lost write: {spot.reason} (1)\n  POST /blind\n  fix: open it\n" in output
    assert "POST /checked" not in output
    assert "1 of 3 operations" in output.splitlines()[-1]


def test_verbose_output_points_out_the_faulted_request_and_its_repeat() -> None:
    lines = published(sweep([finding("reserve")]), verbosity=1).output.splitlines()
    requests = [line for line in lines if " ms " in line]
    assert ["<-" in line for line in requests] == [False, True, False, True]
    assert len({line.index("connection") for line in requests}) == 1


@pytest.mark.parametrize("status", [status for status in SiteStatus if status is not SiteStatus.TRIED])
def test_untried_call_sites_are_counted_and_listed(status: SiteStatus) -> None:
    output = published(sweep([finding("reserve")], other_sites=(untried("refund", status),))).output
    assert "  shop/stock.py:60 in refund (EXEC) from shop/views.py:12\n" in output
    assert "1 of 2" in output.splitlines()[-1]


def test_a_server_that_got_no_faults_is_named() -> None:
    remote = ServerTraffic(Server("unknown", "192.0.2.7:5432"), 0, 0, is_faulted=False, is_gap=True)
    assert "192.0.2.7:5432" in published(sweep(servers=(remote,))).output


def test_a_sweep_that_tried_nothing_does_not_claim_success() -> None:
    assert (
        published(sweep(other_sites=(untried("refund"),))).output.splitlines()[-1].startswith("inconclusive")
    )


def test_untrusted_text_reaches_the_terminal_as_printable_text() -> None:
    output = published(full_sweep(UNTRUSTED), verbosity=1).output
    assert "[bold]x[/bold]" in output
    assert all(line.isprintable() and not line.startswith("::") for line in output.split("\n"))


def test_an_ascii_terminal_gets_escapes(job_summary: Path) -> None:
    output = BytesIO()
    console = Console(file=TextIOWrapper(output, encoding="ascii"))
    publish(sweep([finding("café")]), OutputOptions(), console)
    assert rb"caf\xe9" in output.getvalue()


def test_github_gets_one_error_for_each_new_cause_at_its_line(job_summary: Path) -> None:
    lines = published(full_sweep()).output.splitlines()
    errors = [line.split(",title=")[0] for line in lines if line.startswith("::error")]
    assert errors == [f"::error file=project/shop/stock.py,line={line}" for line in (60, 90)]
    assert sum(line.startswith("::notice") for line in lines) == 1
    assert job_summary.read_text().count("<h3>") == 2


def test_github_gets_no_error_for_accepted_findings(job_summary: Path, tmp_path: Path) -> None:
    assert "::error" not in published(full_sweep(), accepted_path=tmp_path / "a.toml", accept=True).output


def test_untrusted_text_cannot_become_a_workflow_command(job_summary: Path) -> None:
    lines = published(full_sweep(UNTRUSTED), verbosity=1).output.splitlines()
    assert sum(line.lstrip().startswith("::error") for line in lines) == 2
    assert not any("##[" in line for line in lines if not line.startswith("::"))
    assert "<b>" not in job_summary.read_text()


def test_the_job_summary_stays_within_its_limit(job_summary: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(github, "MAX_SUMMARY_BYTES", 2000)
    published(sweep(*([finding(f"write_{number}")] for number in range(20))))
    assert 1000 < job_summary.stat().st_size < 2100
