"""A named version is fetched once, and each way in which that can fail has one line with the remedy."""

import os
import signal
import socket
import stat
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import psutil
import pytest

from cutheal import NotInstalled, ProgramError
from cutheal.systems import Postgres, RabbitMQ, Redis, downloads, server_cache
from tests.systems.contract import require
from tests.systems.local_channel import LocalChannel

pytestmark = pytest.mark.slow

WITHIN_REAL_S = 60

FETCH = """
from cutheal import ProgramError
from cutheal.systems import Redis
try:
    Redis(version=91).prepare(print)
except ProgramError as error:
    raise SystemExit(error)
"""

TESTS = """
from cutheal.systems import Redis

@pytest.mark.cluster(program=Redis(version="91.2"))
def test_upgrade(cluster):
    cluster["redis2"].restart(program=Redis(version=92))
    assert False

@pytest.mark.cluster(program=Redis(nodes=1, version="91.2"))
def test_same_version(cluster): ...

@pytest.mark.skip
@pytest.mark.cluster(program=Redis(version=910))
def test_skipped(cluster): ...

@pytest.mark.cluster(program=Redis(version="91.4"))
def test_deselected(cluster): ...
"""


@pytest.fixture(autouse=True)
def cache(monkeypatch):
    """pytest's temporary directories are closed to `nobody`, so root would not use one."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        monkeypatch.setenv("XDG_CACHE_HOME", directory)
        assert server_cache.own_cache().is_relative_to(Path(directory).resolve())
        yield server_cache.own_cache()


@pytest.fixture(autouse=True)
def channel(monkeypatch):
    for name in [name for name in os.environ if name.startswith("CONDA_") or name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with LocalChannel() as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        monkeypatch.setenv("CUTHEAL_CONDA_CHANNEL", server.url)
        yield server
        server.may_finish.set()
        server.shutdown()


def fetch(version):
    system, told = Redis(version=version), []
    system.prepare(told.append)
    return system.installation(), told


def failure(version, kind):
    with pytest.raises(ProgramError) as raised:
        fetch(version)
    assert type(raised.value) is kind  # `--cutheal-skip-missing` skips only for NotInstalled.
    assert "\n" not in str(raised.value)
    assert list(server_cache.own_cache().glob("*/")) == []
    return str(raised.value)


def test_the_newest_match_is_fetched_once_and_then_needs_no_network(channel, cache, monkeypatch):
    monkeypatch.setattr(downloads, "PROGRESS_EVERY_REAL_S", 0)
    found, told = fetch(91)
    assert (found.version, found.server) == ((91, 4, 10), cache / "redis-server-91.4.10/bin/redis-server")
    assert any("0 of 0 MB" in line for line in told)
    assert not list(cache.rglob("script-has-run"))
    channel.requests.clear()
    assert [fetch(version) for version in ("91", 91.4, "91.4.10")] == [(found, [])] * 3
    assert channel.requests == []
    assert fetch("91.4.1")[0].version == (91, 4, 1)


def test_nothing_is_fetched_without_a_version_or_by_a_lookup(channel, monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    Redis().prepare(print)
    with pytest.raises(NotInstalled, match=r"apt install redis-server.*version="):
        Redis().installation()
    with pytest.raises(NotInstalled, match="prepare"):
        Redis(version=91).installation()
    assert channel.requests == []


@pytest.mark.parametrize(("version", "offered"), [("93", " 91, 92, 910"), ("91.3", " 91.2, 91.4,")])
def test_an_unknown_version_lists_those_that_exist(version, offered):
    assert offered in failure(version, ProgramError)


def test_a_channel_without_the_package_counts_as_a_missing_server():
    assert "valkey-server" in failure("valkey 91", NotInstalled)


@pytest.mark.parametrize(
    ("record", "kind", "named"),
    [
        ({"sha256": "0" * 64}, ProgramError, "mirror"),
        ({"sha256": None}, ProgramError, "SHA-256"),
        ({"depends": ["__glibc >=99"]}, ProgramError, "__glibc"),
    ],
)
def test_a_package_that_cannot_be_verified_or_run_is_not_installed(channel, record, kind, named):
    channel.publish("92.0.0", **record)
    assert named in failure(92, kind)


def test_an_unreachable_channel_names_the_settings_but_no_password(monkeypatch):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host = f"127.0.0.1:{closed.getsockname()[1]}"
        monkeypatch.setenv("CUTHEAL_CONDA_CHANNEL", f"http://me:secret@{host}/t/secret/conda-forge")
        message = failure(91, NotInstalled)
    assert (host in message, "HTTPS_PROXY" in message, "secret" in message) == (True, True, False)


def test_a_download_that_stalls_is_given_up(channel, monkeypatch):
    monkeypatch.setattr(downloads, "STALL_REAL_S", 1)
    channel.may_finish.clear()
    assert " 1 s" in failure(91, NotInstalled)


@pytest.mark.parametrize(
    ("variable", "value", "kind"),
    [
        ("CUTHEAL_CONDA_CHANNEL", "off", NotInstalled),
        ("CONDA_OFFLINE", "true", NotInstalled),
        ("CUTHEAL_CONDA_CHANNEL", "my-mirror", ProgramError),
    ],
)
def test_downloads_can_be_forbidden_and_need_a_url(channel, monkeypatch, variable, value, kind):
    monkeypatch.setenv(variable, value)
    assert variable in failure(91, kind)
    assert channel.requests == []


def test_the_missing_extra_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "rattler", None)
    assert "py-rattler" in failure(91, NotInstalled)


def test_the_mirror_of_conda_is_used_without_storing_its_credentials(channel, monkeypatch):
    channel.login = "me:secret"
    monkeypatch.delenv("CUTHEAL_CONDA_CHANNEL")
    monkeypatch.setenv("CONDA_CHANNEL_ALIAS", f"http://me:secret@{channel.host}/t/secret/")
    found, told = fetch(92)
    assert "secret" not in str(told)
    files = [path for path in found.server.parents[2].rglob("*") if path.is_file()]
    assert [path for path in files if b"secret" in path.read_bytes()] == []


def test_a_proxy_is_used(channel, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", f"http://{channel.host}")
    fetch(92)
    assert {request.startswith("http://") for request in channel.requests} == {True}


def test_a_process_that_waits_for_another_does_not_fetch_again(channel):
    channel.may_finish.clear()
    with subprocess.Popen([sys.executable, "-c", FETCH]) as first:
        assert channel.is_half_sent.wait(WITHIN_REAL_S)
        Redis(version=91).prepare(lambda _waiting: channel.may_finish.set())
    assert (first.returncode, len(channel.downloads)) == (0, 1)


@pytest.mark.parametrize("has_unread_event", [False, True])
def test_a_killed_download_leaves_no_process_and_nothing_that_counts(channel, cache, has_unread_event):
    channel.may_finish.clear()
    with subprocess.Popen([sys.executable, "-c", FETCH]) as killed:
        if has_unread_event:
            channel.on_request = lambda: killed.send_signal(signal.SIGSTOP)
        assert channel.is_half_sent.wait(WITHIN_REAL_S)
        assert psutil.Process(killed.pid).children()
        killed.kill()
    with pytest.raises(NotInstalled):
        Redis(version=91).installation()
    # The installer holds the lock for as long as it lives, and its download would never end.
    assert subprocess.call(["flock", "--timeout", str(WITHIN_REAL_S), cache / "lock", "true"]) == 0
    channel.may_finish.set()
    fetch(92)
    assert [path.name for path in cache.glob("*/")] == ["redis-server-92.0.0"]


@pytest.mark.parametrize("marker", [None, "x86_64 /another/path\n"])
def test_an_unfinished_or_moved_installation_is_fetched_again(channel, marker):
    path = fetch(92)[0].server.parents[1] / server_cache.MARKER
    path.unlink()
    if marker:
        path.write_text(marker)
    fetch(92)
    assert len(channel.downloads) == 2


@pytest.mark.parametrize(
    ("system", "directory"),
    [(RabbitMQ, "my home"), (Postgres, "$a"), (Redis, "a:b"), (Redis, "long" * 60)],
    ids=["space", "dollar", "colon", "long"],
)
def test_a_path_that_the_server_cannot_run_from_is_refused_first(
    channel, cache, monkeypatch, system, directory
):
    monkeypatch.setenv("XDG_CACHE_HOME", str(cache.parents[1] / directory))
    with pytest.raises(ProgramError, match=r"^.*XDG_CACHE_HOME.*$"):
        system(version=91).prepare(print)
    assert channel.requests == []


def test_a_space_is_no_obstacle_for_other_servers(cache, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(cache.parents[1] / "my home"))
    assert "my home" in fetch(92)[0].server.parts


@pytest.mark.parametrize(("option", "cause"), [("size=2m", "full"), ("noexec", "noexec")])
def test_an_unfit_disk_is_named(channel, cache, option, cause):
    channel.publish("91.9.0", ballast=bytes(4_000_000))
    mount = ["unshare", "--map-root-user", "--mount", "sh", "-c"]
    if subprocess.call([*mount, "true"]):
        pytest.skip("This needs a mount namespace.")
    script = f'mount -t tmpfs -o {option},mode=755 none "$XDG_CACHE_HOME" && exec "$@"'
    ran = subprocess.run(
        [*mount, script, "sh", sys.executable, "-c", FETCH], capture_output=True, text=True, check=False
    )
    (line,) = ran.stderr.splitlines()
    assert (str(cache) in line, cause in line, "XDG_CACHE_HOME" in line) == (True, True, True)


def test_a_cache_that_cannot_be_created_is_named(cache):
    cache.parent.symlink_to("missing/too")
    assert "XDG_CACHE_HOME" in failure(91, ProgramError)


def test_root_fetches_to_where_nobody_can_run_the_server(cache, monkeypatch, tmp_path):
    machine_cache = cache.parents[1] / "var/cutheal/servers"
    monkeypatch.setattr(server_cache, "MACHINE_CACHE", machine_cache)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    tmp_path.chmod(0o700)
    umask = os.umask(0o077)
    try:
        server = fetch(92)[0].server
    finally:
        os.umask(umask)
    assert server.is_relative_to(machine_cache)
    assert {stat.S_IMODE(path.stat().st_mode) for path in (server, *server.parents[:5])} == {0o755}


def test_pytest_fetches_only_for_tests_that_run_and_reports_the_versions(inner, channel):
    require(Redis())
    inner("--collect-only", test=TESTS)
    assert channel.requests == []
    result = inner("-n2", "-k", "not deselected", "--cutheal-bundles=kept")
    result.assert_outcomes(passed=1, failed=1, skipped=1)
    assert [path.split("-")[-2] for path in channel.downloads] == ["91.2.0", "92.0.0"]
    result.stderr.fnmatch_lines(["Redis 91.2.0: *MB", "Redis 92.0.0: *MB"])
    versions = "Redis 91.2.0 (redis1); Redis 91.2.0, then Redis 92.0.0 (redis2)"
    assert versions in result.stdout.str()
    (report,) = inner.pytester.path.glob("kept/*/report.html")
    assert f'<p id="versions">{versions}</p>' in report.read_text()


def test_up_takes_a_version():
    require(Redis())
    up = [sys.executable, "-m", "cutheal.harness.cli", "up", "redis", "--version", "92", "--until-eof"]
    ran = subprocess.run(up, input="", capture_output=True, text=True, check=True)
    assert "Redis 92.0.0 (redis1, redis2)" in ran.stdout
    assert " MB" in ran.stderr
