"""`cutheal demo`: its text and JSON output, and its exit codes."""

import json
import re
from pathlib import Path

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands import demo_scenario

pytestmark = pytest.mark.usefixtures("warm_launchers")

DEAF_TOXIPROXY = Path(__file__).parent.parent / "doubles" / "deaf_toxiproxy"


@pytest.mark.slow
@pytest.mark.requirement("R22", "R23", "R24")
@pytest.mark.parametrize(("flags", "verify_by"), [([], "versions"), (["--verify-by=checksums"], "checksums")])
def test_json_output_has_nodes_phases_and_link_matrices(
    capsys: pytest.CaptureFixture[str], flags: list[str], verify_by: str
) -> None:
    assert cli.main(["demo", "--json", "--seed", "5", *flags]) == 0
    output = capsys.readouterr()
    assert output.err == ""
    document = json.loads(output.out)
    assert document["verify_by"] == verify_by
    assert document["links"]["backend"] == "toxiproxy"
    assert [node["name"] for node in document["nodes"]] == ["s1", "s2", "s3"]
    assert all(node["pid"] > 0 and node["address"].startswith("127.0.0.1:") for node in document["nodes"])
    assert [phase["matches"] for phase in document["phases"]] == [True, True, True]
    assert document["phases"][1]["seen"]["lists"]["s3"] == dict.fromkeys(
        ("ServiceA0", "ServiceB1", "ServiceC5"), "C3"
    )
    assert document["phases"][1]["seen"]["owners"]["s1"]["ServiceC5"] == "s1"
    cut = {(c["source"], c["target"]): c["new"]["reply"] for c in document["matrix"]["during"]}
    assert cut["s1", "s3"] == cut["C1", "s3"] == cut["C3", "s1"] == "silent"
    assert cut["s1", "s2"] == cut["C3", "s3"] == "ok"
    for when in ("before", "after"):
        assert {c["new"]["reply"] for c in document["matrix"][when]} == {"ok"}


def test_a_proxy_that_ignores_cuts_exits_2_and_names_the_links(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The deaf double accepts every toxic and does nothing."""
    monkeypatch.setenv("TOXIPROXY_SERVER", str(DEAF_TOXIPROXY))
    assert cli.main(["demo"]) == 2
    output = capsys.readouterr().out
    # A link's line distinguishes its new and its existing connection if only one of them has replied in time.
    named = re.findall(r"^  \w+-(\S+): .*expected connect ok, request silent", output, re.MULTILINE)
    assert named == ["s1-s3", "s2-s3", "s3-s1", "s3-s2", "C1-s3", "C2-s3", "C3-s1", "C3-s2"], output


@pytest.fixture
def without_toxiproxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Hide Toxiproxy, and return the empty directory that serves as PATH, cache and TMPDIR."""
    for name in ("PATH", "XDG_CACHE_HOME", "TMPDIR"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.setenv("TOXIPROXY_SERVER", "")
    monkeypatch.setattr("tempfile.tempdir", None)
    return tmp_path


def test_text_output_has_a_table_per_phase_and_exits_0(
    without_toxiproxy: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The partition is real. Waiting for convergence is skipped, because the JSON test covers it."""

    def as_specified(
        _cluster: object, name: str, expected: demo_scenario.Tables, _within_s: float
    ) -> demo_scenario.Phase:
        return demo_scenario.Phase(name=name, expected=expected, seen=expected)

    monkeypatch.setattr(demo_scenario, "await_phase", as_specified)
    assert cli.main(["demo"]) == 0
    output = capsys.readouterr()
    assert output.err == ""
    assert re.search(r"^Proxy: embedded \S+ \(API of Toxiproxy 2\.12\.0\)$", output.out, re.MULTILINE)
    for text in (
        "`cutheal toxiproxy install` installs the real Toxiproxy",
        "Before the partition: as specified",
        "Partition {s1, s2, C1, C2} | {s3, C3}: as specified",
        "After the heal: as specified",
        "│ s3   │ s3      │ C3  (s3)     │",
        "every table is as specified",
    ):
        assert text in output.out


@pytest.mark.parametrize("argv", [["demo", "--links"], ["links", "serve", "--backend"]])
def test_missing_toxiproxy_exits_3_and_names_the_install_command(
    without_toxiproxy: Path, capsys: pytest.CaptureFixture[str], argv: list[str]
) -> None:
    """An explicit request for Toxiproxy must not fall back to the embedded proxy."""
    assert cli.main([*argv, "toxiproxy"]) == 3
    (line,) = capsys.readouterr().err.splitlines()
    assert "`cutheal toxiproxy install`" in line
    assert list(without_toxiproxy.iterdir()) == []
