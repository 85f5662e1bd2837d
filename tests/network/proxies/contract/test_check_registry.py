"""The contract's own machinery detects useless checks, restarts backends and prints its table."""

from pathlib import Path

import pytest

from tests.network.proxies.contract.backend_pool import SERVERS, Servers
from tests.network.proxies.contract.check_registry import checks, verify
from tests.network.proxies.contract.table import main


def test_a_fault_check_that_the_fake_passes_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    useless = next(check for check in checks() if check.needs_faults)
    object.__setattr__(useless, "run", lambda server: server.assert_alive())
    with Servers(tmp_path) as servers:
        with pytest.raises(AssertionError, match="deaf"):
            verify(useless, servers.get("deaf"))
        verify(useless, servers.get("real"))


def test_a_backend_that_a_check_killed_is_restarted(tmp_path: Path) -> None:
    with Servers(tmp_path) as servers:
        first = servers.get("embedded")
        first.process.kill()
        first.process.wait()
        second = servers.get("embedded")
        assert second is not first
        second.assert_alive()


def test_the_table_shows_each_check_on_each_server(capsys: pytest.CaptureFixture[str]) -> None:
    exit_code = main(["--only", "disabled_proxy.a_disabled_proxy_"])
    printed = capsys.readouterr()
    assert exit_code == 0, printed
    for text in (*SERVERS, "disabled_proxy.a_disabled_proxy_refuses", "fails, as it must", "real: 2 yes"):
        assert text in printed.out
    assert "NO" not in printed.out


def test_the_table_reports_a_violation_and_exits_1(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The fake poses as the embedded backend."""
    monkeypatch.setattr("tests.network.proxies.contract.table.SERVERS", {"embedded": None})
    monkeypatch.setitem(SERVERS, "embedded", SERVERS["deaf"])
    assert main(["--only", "disabled_proxy.a_disabled_proxy_refuses"]) == 1
    assert "NO: AssertionError: 127.0.0.1:" in " ".join(capsys.readouterr().out.split())
