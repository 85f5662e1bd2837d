"""Outside Debian 12, `cutheal deterministic install` downloads a pinned archive, here from a local server."""

import platform
import signal
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread

import psutil
import pytest

from cutheal.harness.machine.deterministic import linux_source
from cutheal.harness.machine.waits.waiting import wait_for
from tests.machine.deterministic.toy_kernel import BUILD_REQUIREMENTS, Project, installed_content
from tests.pages import ROOT

pytestmark = BUILD_REQUIREMENTS

BUILT_KERNEL = "patched\npatched\n"


class ArchiveHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        server = self.server
        server.request_count += 1
        if server.fault == "missing":
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        self.send_response(HTTPStatus.OK)
        if server.fault != "truncated without a length":
            self.send_header("Content-Length", str(len(server.archive)))
        self.end_headers()
        if server.fault is None:
            self.wfile.write(server.archive)
        elif server.fault == "altered":
            self.wfile.write(server.archive.replace(b"original", b"tampered"))
        else:
            self.wfile.write(server.archive[:1000])
        if server.fault == "stalled":
            server.is_stalled.set()
            with suppress(ConnectionError):
                self.rfile.read()  # This returns when the client closes the connection.

    def log_message(self, *_arguments):
        pass


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.fixture
def server(project):
    """Serves the project's archive in place of kernel.org. Set `fault` to make it misbehave."""
    with ThreadingHTTPServer(("127.0.0.1", 0), ArchiveHandler) as server:
        server.archive = project.archive.read_bytes()
        server.fault = None
        server.request_count = 0
        server.is_stalled = Event()
        project.url = f"http://127.0.0.1:{server.server_port}/linux.tar"
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def cached_files(project):
    return [path.name for path in project.cache.rglob("*") if path.is_file() and path.name != "build.lock"]


def test_archive_is_downloaded_once_and_only_the_kernel_is_kept(project, server):
    result = project.run()
    assert installed_content(result) == BUILT_KERNEL
    assert project.url in result.stderr
    assert " MB" in result.stderr
    assert installed_content(project.run()) == BUILT_KERNEL
    assert server.request_count == 1
    assert cached_files(project) == ["linux"]


@pytest.mark.parametrize(
    ("fault", "detail"),
    [
        ("missing", "404"),
        ("altered", "SHA-256"),
        ("truncated", "1000 of 10240 bytes"),
        ("truncated without a length", "SHA-256"),
    ],
)
def test_bad_download_is_discarded_and_the_next_attempt_succeeds(project, server, fault, detail):
    server.fault = fault
    failed = project.run()
    assert failed.returncode == 3
    assert detail in failed.stderr
    assert f"--from FILE --sha256 {project.sha256}" in failed.stderr
    assert "Traceback" not in failed.stderr
    assert cached_files(project) == []

    server.fault = None
    assert installed_content(project.run()) == BUILT_KERNEL


@pytest.mark.parametrize(("signal_number", "status"), [(signal.SIGINT, 130), (signal.SIGKILL, -9)])
def test_interrupted_download_leaves_no_partial_file(project, server, signal_number, status):
    server.fault = "stalled"
    with project.start() as installer:
        assert server.is_stalled.wait(60)
        # Python prints a traceback of its own if Ctrl-C interrupts the constructor of the response.
        status_of = psutil.Process(installer.pid).status
        wait_for("the installer to block", status_of, lambda now: now == psutil.STATUS_SLEEPING, 60)
        installer.send_signal(signal_number)
        _, stderr = installer.communicate()
    assert installer.returncode == status
    assert "Traceback" not in stderr
    assert cached_files(project) == []

    server.fault = None
    assert installed_content(project.run()) == BUILT_KERNEL


def test_failed_build_is_repeated_without_a_second_download(project, server):
    assert project.run(midway="true > first.o; exit 1").returncode == 3
    assert installed_content(project.run()) == BUILT_KERNEL
    assert server.request_count == 1


def test_archive_that_the_user_has_downloaded_needs_no_server(project, server):
    assert installed_content(project.install()) == BUILT_KERNEL
    assert server.request_count == 0


def test_missing_build_tool_is_reported_before_the_download(project, server):
    project.required_tools = ["no-such-compiler"]
    result = project.run()
    assert result.returncode == 3
    assert "no-such-compiler" in result.stderr
    assert server.request_count == 0


@pytest.mark.parametrize(
    ("release", "uses_apt"),
    [
        ({"ID": "debian", "VERSION_ID": "12"}, True),
        ({"ID": "debian", "VERSION_ID": "13"}, False),
        ({"ID": "debian"}, False),
        ({"ID": "ubuntu", "ID_LIKE": "debian", "VERSION_ID": "24.04"}, False),
        (None, False),
    ],
)
def test_only_debian_12_uses_its_own_package(monkeypatch, release, uses_apt):
    def read_release():
        if release is None:
            raise FileNotFoundError
        return release

    monkeypatch.setattr(platform, "freedesktop_os_release", read_release)
    assert linux_source.is_debian_12() is uses_apt


def test_manual_gives_the_pinned_address_and_checksum():
    page = (ROOT / "docs/guides/deterministic.md").read_text()
    assert linux_source.KERNEL_ORG_URL in page
    assert linux_source.KERNEL_ORG_SHA256 in page
