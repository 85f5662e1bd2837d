"""On macOS, psutil lets errors escape that are no `psutil.Error`. Such a process is skipped.

The errors are planted here, because only a Mac raises them: SystemError or OSError from `environ` and
`cmdline`, and RuntimeError or OSError from `open_files` and `net_connections`.
"""

import os

import psutil
import pytest

from cutheal.harness.cli.commands.doctor import leftovers
from cutheal.harness.machine.kernel import macos
from tests.doubles.echo_process import echo_process


@pytest.fixture(params=[SystemError(), OSError(0, "Undefined error"), RuntimeError()], ids=repr)
def unreadable(request, monkeypatch):
    def fail(*_):
        raise request.param

    for method in ("environ", "cmdline", "open_files", "net_connections"):
        monkeypatch.setattr(psutil.Process, method, fail, raising=False)


@pytest.mark.usefixtures("unreadable")
def test_an_unreadable_process_is_no_descendant_and_holds_nothing():
    with echo_process() as node, echo_process():
        assert macos.with_descendants([node.pid]) == [node.pid]
    assert macos.open_sockets(os.getpid()) == macos.open_files(os.getpid()) == []


@pytest.mark.usefixtures("unreadable")
def test_an_unreadable_process_is_no_leftover():
    assert leftovers.check_processes([]).seen == "none"
