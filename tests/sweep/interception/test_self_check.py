"""Where interception cannot work, the self-check says why in one line."""

import errno
import sys

import pytest

from cutheal.harness.cli.commands.doctor.finding import FindingState
from cutheal.harness.cli.commands.doctor.interception import check_sweeps
from cutheal.harness.machine.kernel import linux
from cutheal.harness.sweep.interception import redirector, self_check
from cutheal.harness.sweep.interception.errors import InterceptionUnavailable

uncached_check = self_check.check_interception.__wrapped__


def test_other_system_is_refused(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    with pytest.raises(InterceptionUnavailable, match="macOS"):
        uncached_check()


def test_doctor_warns_below_another_seccomp_listener(clients):
    state, message = clients.run("""
        from cutheal.harness.cli.commands.doctor.interception import check_sweeps
        finding = check_sweeps()
        print(finding.state, finding.seen, sep="\\n")
    """)
    assert (state, check_sweeps().state) == (FindingState.WARNING, FindingState.OK)
    assert "seccomp listener" in message


@pytest.mark.skipif(not linux.LINUX, reason="interception needs Linux")
@pytest.mark.parametrize(("scope", "cause"), [("2", "ptrace_scope is 2"), ("1", "/proc/PID/mem")])
def test_unreadable_memory_is_reported_instead_of_missing_every_connection(
    monkeypatch, tmp_path, scope, cause
):
    def forbidden(*_arguments):
        raise PermissionError(errno.EACCES, "Permission denied")

    (tmp_path / "ptrace_scope").write_text(f"{scope}\n")
    monkeypatch.setattr(self_check, "_YAMA_SCOPE", tmp_path / "ptrace_scope")
    monkeypatch.setattr(redirector, "read_memory", forbidden)
    with pytest.raises(InterceptionUnavailable, match=cause):
        uncached_check()
