"""A crashed node is described by the message of its panic or exception, not by its last stack frame."""

import shutil
import subprocess
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, NodeDied
from cutheal.harness.machine.logs.crash_reports import find_crash_report
from cutheal.harness.report.failure_reason import failure_reason
from cutheal.outcomes.failure_facts import attached_facts


@pytest.fixture(scope="module")
def go_program(tmp_path_factory):
    if shutil.which("go") is None:
        pytest.skip("no go on PATH")
    executable = tmp_path_factory.mktemp("go") / "panicking"
    source = Path(__file__).with_name("panicking") / "main.go"
    subprocess.run(["go", "build", "-o", executable, source], check=True)
    return str(executable)


@pytest.mark.parametrize(
    ("crash", "message"),
    [
        ("panic", "panic: the log has a gap at index 7"),
        ("nil", "panic: runtime error: invalid memory address or nil pointer dereference"),
        ("goroutines", "panic: with many stacks"),
        ("fatal", "fatal error: sync: unlock of unlocked mutex"),
    ],
)
def test_the_headline_of_a_go_panic_is_its_message(cluster_factory, go_program, crash, message):
    with pytest.raises(NodeDied) as died:
        cluster_factory(program=ExternalProgram(Command([go_program, crash]), boot_real_s=60), nodes=1)
    headline = failure_reason(f"E   {died.value}", attached_facts(died.value))
    assert headline == f"s1 exited with status 2: {message}"
    assert f"    {message}" in str(died.value).splitlines()


JAVA = """Exception in thread "main" java.lang.IllegalStateException: bad config
\tat A.main(A.java:1)
Caused by: java.lang.NumberFormatException: For input string: "x"
\tat java.base/java.lang.Integer.parseInt(Integer.java:668)
\t... 1 more"""
RUST = """thread 'main' (22465) panicked at a.rs:1:11:
bad config
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace"""
NODE_JS = """TypeError: bad config
    at f (/srv/a.js:1:34)
    at node:internal/main/run_main_module:28:49 {
  code: 7
}

Node.js v20.20.2"""
GO = """panic: bad config

goroutine 1 [running]:
main.main()
\t/srv/main.go:13 +0x25
exit status 2"""
SQLALCHEMY = """sqlalchemy.exc.OperationalError: bad config
[SQL: SELECT 1]
(Background on this error at: https://sqlalche.me/e/21/e3q8)"""


@pytest.mark.parametrize(
    "report", [JAVA, RUST, NODE_JS, GO, SQLALCHEMY], ids=["Java", "Rust", "Node.js", "go run", "SQLAlchemy"]
)
def test_a_crash_report_counts_only_if_it_ends_the_log(report):
    lines = ["starting", *report.splitlines()]
    crash = find_crash_report(lines)
    assert crash.start == 1
    assert crash.message.endswith(": bad config")
    assert find_crash_report([*lines, "started again"]) is None
