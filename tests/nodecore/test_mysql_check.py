"""The MySQL health check (R19), against fake servers and against MariaDB if it is installed."""

import signal
import socket
import sys
from pathlib import Path

import pytest

from cutheal.nodecore.core.model.check_results import CheckFinding, CheckResult
from cutheal.nodecore.core.model.records import Checker, CheckerKind
from cutheal.nodecore.runtime.mysql_probe import PYMYSQL_MISSING, check_mysql
from tests.doubles.mysql_server import MISSING as NO_MARIADB
from tests.doubles.mysql_server import mariadb_server, refusing, running_mariadb
from tests.doubles.peer import Behavior, peer
from tests.nodecore.runtime.conftest import closed_address
from tests.nodecore.runtime.test_health_prober import (
    TIMEOUT_REAL_S,
    BlockingProber,
    hang_up,
    prober,
    stay_silent,
)

__all__ = ["closed_address", "prober"]

pytestmark = pytest.mark.requirement("R19")


def send_http_error(connection: socket.socket) -> None:
    connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
    hang_up(connection)


def send_short_handshake(connection: socket.socket) -> None:
    connection.sendall(b"\x01\x00\x00\x00\x0a")
    hang_up(connection)


CHECKER = Checker(kind=CheckerKind.MYSQL, user="prober", password="secret")


@pytest.mark.skipif(mariadb_server() is None, reason=NO_MARIADB)
def test_check_classifies_a_healthy_failing_paused_and_dead_mariadb(
    tmp_path: Path, prober: BlockingProber
) -> None:
    program = mariadb_server()
    assert program is not None
    with running_mariadb(program, tmp_path) as server:
        assert prober(server.address, CHECKER).finding == CheckFinding(result=CheckResult.ANSWERED)
        nonsense = Checker(kind=CheckerKind.MYSQL, command="SELECT nothing FROM nowhere")
        failed = prober(server.address, nonsense).finding
        assert (failed.result, "nowhere" in failed.why or "No database" in failed.why) == (
            CheckResult.FAILED,
            True,
        )
        server.process.send_signal(signal.SIGSTOP)
        assert prober(server.address, CHECKER, timeout_s=0.2).finding.result is CheckResult.SILENT
        server.process.kill()
        server.process.wait()
        assert prober(server.address, CHECKER).finding.result is CheckResult.REFUSED


@pytest.mark.parametrize(
    ("behavior", "found", "why"),
    [
        (
            refusing(1045, "Access denied for user 'prober'"),
            CheckResult.FAILED,
            "Access denied for user 'prober'",
        ),
        (refusing(1040, "Too many connections"), CheckResult.FAILED, "Too many connections"),
        (hang_up, CheckResult.BROKEN, "Lost connection"),
        (send_http_error, CheckResult.BROKEN, ""),
        (send_short_handshake, CheckResult.BROKEN, ""),
    ],
    ids=["denied", "full", "closed", "no MySQL", "a greeting of one byte"],
)
def test_server_errors_are_distinguished_from_protocol_errors(
    behavior: Behavior, found: CheckResult, why: str
) -> None:
    """A server error marks the instance down at once, and a protocol error only if it persists."""
    with peer(behavior) as address:
        finding = check_mysql(address, CHECKER, TIMEOUT_REAL_S)
    assert finding.result is found, finding
    assert why in finding.why


def test_missing_handshake_is_silent_and_closed_port_is_refused(closed_address: str) -> None:
    with peer(stay_silent) as address:
        assert check_mysql(address, CHECKER, 0.05).result is CheckResult.SILENT
    assert check_mysql(closed_address, CHECKER, TIMEOUT_REAL_S).result is CheckResult.REFUSED


def test_missing_pymysql_reports_the_extra_to_install(
    monkeypatch: pytest.MonkeyPatch, prober: BlockingProber, closed_address: str
) -> None:
    """PyMySQL is optional, so its absence must not change the health of any instance."""
    monkeypatch.setitem(sys.modules, "pymysql", None)
    assert prober(closed_address, CHECKER).finding == CheckFinding(
        result=CheckResult.UNABLE, why=PYMYSQL_MISSING
    )
    assert "pip install PyMySQL" in PYMYSQL_MISSING
