"""The report header, the choice of proxy backend, and the environment of a run."""

import sys

import pytest

from cutheal.fixtures.reporting.header import NODE_COVERAGE_HINT
from cutheal.harness.cli.loopback import exempt_loopback_from_proxy
from tests.commands.installing.conftest import script
from tests.mock_plugins import WITHOUT_MOCK_PLUGINS
from tests.plugin.conftest import InnerRun

SCRIPT = "#!/bin/sh\necho toxiproxy-server version 9.8.7\n"


@pytest.fixture
def no_server(inner: InnerRun, monkeypatch: pytest.MonkeyPatch) -> InnerRun:
    monkeypatch.delenv("TOXIPROXY_SERVER", raising=False)
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    return inner


def test_header_names_backend_time_scale_seed_and_slots(
    fake_run: InnerRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the controller prints it, with the version that the backend itself reports."""
    server = script(fake_run.pytester.path / "toxiproxy-server", SCRIPT)
    monkeypatch.setenv("TOXIPROXY_SERVER", str(server))
    result = fake_run("--cluster-seed=12", "-n1", test="def test_a(): pass")
    result.stdout.fnmatch_lines(
        [f"cutheal: links toxiproxy 9.8.7 ({server}), time scale 0.05, seed 12, slots *"]
    )
    assert result.stdout.str().count("cutheal:") == 1


def test_asking_for_toxiproxy_where_none_runs_is_a_usage_error(
    fake_run: InnerRun, no_server: InnerRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    nowhere = no_server("--links=toxiproxy", test="def test_a(): pass")
    assert nowhere.ret == pytest.ExitCode.USAGE_ERROR
    nowhere.stderr.fnmatch_lines(["ERROR: --cutheal-links=toxiproxy: *`cutheal toxiproxy install`*"])
    server = script(fake_run.pytester.path / "toxiproxy-server", "#!/bin/sh\nexit 3\n")
    monkeypatch.setenv("TOXIPROXY_SERVER", str(server))
    broken = fake_run("--links=toxiproxy")
    broken.stderr.fnmatch_lines([f"ERROR: --cutheal-links=toxiproxy: {server} *"])


def test_embedded_backend_is_used_without_toxiproxy(no_server: InnerRun) -> None:
    """The header names the backend and its version, and explains how to install Toxiproxy."""
    result = no_server(
        test="""
        def test_with(cluster):
            with cluster.isolate(cluster.nodes[0]):
                cluster.links.verify()
        """
    )
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(
        [
            "cutheal: links embedded * (API of Toxiproxy 2.12.0), time scale *",
            "cutheal: `cutheal toxiproxy install` installs the real Toxiproxy",
        ]
    )
    asked_for = no_server("--links=embedded", "-k", "nothing")
    asked_for.stdout.fnmatch_lines(["cutheal: links embedded * (API of Toxiproxy 2.12.0), *"])
    asked_for.stdout.no_fnmatch_line("*toxiproxy install*")


@pytest.mark.parametrize("counts_nodes", [False, True])
def test_coverage_run_warns_that_nodes_are_not_measured(inner: InnerRun, counts_nodes: bool) -> None:
    """Nodes are separate processes, so their code would otherwise seem never to have run."""
    patch = "patch = subprocess" if counts_nodes else ""
    (inner.pytester.path / ".coveragerc").write_text(f"[run]\n{patch}\n", encoding="utf-8")
    result = inner("--cov=.", "--cutheal-nodes=1", test="def test_a(): pass")
    assert (f"cutheal: {NODE_COVERAGE_HINT}" in result.stdout.lines) is not counts_nodes


def test_invalid_toxiproxy_path_fails_only_cluster_tests(
    inner: InnerRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An explicit path has no fallback. Each cluster test errors with advice and without a traceback."""
    monkeypatch.setenv("TOXIPROXY_SERVER", "/no/such/file")
    result = inner(
        test="""
        def test_without(): pass
        def test_with(cluster): pass
        def test_too(cluster_factory): pass
        """
    )
    result.assert_outcomes(passed=1, errors=2)
    result.stdout.fnmatch_lines(
        [
            "cutheal: links none, *",
            "cutheal: tests that use a cluster will fail: $TOXIPROXY_SERVER*'/no/such/file'*",
            "*ERROR at setup of test_with*",
            "$TOXIPROXY_SERVER*'/no/such/file'*",
        ]
    )
    result.stdout.no_fnmatch_line("*Traceback*")
    result.stdout.no_fnmatch_line("During handling*")


# HTTP proxy variables and output buffering in the environment


def test_cut_affects_a_client_despite_proxy_variables(
    inner: InnerRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`requests` would send loopback traffic to a configured HTTP proxy, and so bypass the slow link."""
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HTTP_PROXY", "http://proxy.invalid:3128")
    result = inner(
        test="""
        import requests

        def test_slow(cluster, link):
            server = link(cluster.nodes[0].address)
            with server.cut("slow(1000)"), pytest.raises(requests.Timeout):
                requests.get(f"http://{server.address}/", timeout=0.3)
        """
    )
    result.assert_outcomes(passed=1)


def test_existing_no_proxy_entries_are_kept() -> None:
    """Both spellings of the variable count. Without a proxy, nothing is added."""
    environment = {"https_proxy": "http://proxy:3128", "NO_PROXY": "intranet,localhost"}
    exempt_loopback_from_proxy(environment)
    assert environment["no_proxy"] == environment["NO_PROXY"] == "intranet,localhost,127.0.0.1,127.0.0.0/8"
    nothing = {"no_proxy": "intranet"}
    exempt_loopback_from_proxy(nothing)
    assert nothing == {"no_proxy": "intranet"}


def test_command_output_reaches_its_log_unbuffered(inner: InnerRun, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python buffers its output by default when stdout is not a terminal."""
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    result = inner(
        test="""
        import sys
        from cutheal import Command, ForeignProgram, LogLine

        SERVE = '''
        import http.server
        server = http.server.HTTPServer(("{host}", {port}), http.server.SimpleHTTPRequestHandler)
        print("server running")
        server.serve_forever()
        '''.replace("\\n        ", "\\n")
        SERVER = ForeignProgram(Command([sys.executable, "-c", SERVE]), ready=LogLine("running"))

        @pytest.mark.cluster(nodes=1, program=SERVER)
        def test_ready(cluster): pass
        """
    )
    result.assert_outcomes(passed=1)


# Runs that do not use the plugin start nothing, and do not import the harness.

HEAVY = (
    "cutheal.harness",
    "cutheal.nodecore",
    "requests",
    "waitress",
    "httptools",
    "toxiproxy",
    "psutil",
    "rich",
)

TELL_MODULES = """
import sys
import pytest

def pytest_unconfigure():
    heavy = sorted(name for name in sys.modules if name in {heavy!r})
    sys.__stderr__.write(f"heavy: {{heavy}}\\n")
"""

LOOKS = {
    "--help": ["--cutheal-nodes=N", "--cutheal-requirements=", "cutheal_nodes"],
    "--markers": ["@pytest.mark.cluster(nodes=3", "@pytest.mark.requirement("],
    "--fixtures": ["cluster --", "cluster_factory --", "cluster_factory_module ", "cluster_factory_session "],
    "--collect-only": ["test_a"],
}
END_OF_LOOK = "=== end of look ==="
LOOK_AROUND = f"""
import sys
import pytest

for look in sys.argv[1:]:
    pytest.main([look])
    print({END_OF_LOOK!r})
"""


def test_pytest_listings_document_the_plugin_and_start_nothing(
    inner: InnerRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They import nothing heavy and create no directory."""
    monkeypatch.setenv("PYTEST_ADDOPTS", WITHOUT_MOCK_PLUGINS)
    inner.pytester.makeconftest(TELL_MODULES.format(heavy=HEAVY))
    inner.prepare(test="def test_a(cluster): pass")
    result = inner.pytester.run(sys.executable, "-c", LOOK_AROUND, *LOOKS)  # which has imported nothing yet
    shown = dict(zip(LOOKS, result.stdout.str().split(END_OF_LOOK), strict=False))
    assert [words for look, finds in LOOKS.items() for words in finds if words not in shown[look]] == []
    assert result.stderr.lines.count("heavy: []") == len(LOOKS)


def test_disabled_plugin_registers_nothing(inner: InnerRun) -> None:
    result = inner("-p", "no:cutheal", test="def test_a(cluster): pass")
    result.stdout.fnmatch_lines(["*fixture 'cluster' not found*"])
    result.stdout.no_fnmatch_line("cutheal:*")
    refused = inner("-p", "no:cutheal", "--trials=2")
    refused.stderr.fnmatch_lines(["*unrecognized arguments: --trials=2*"])
