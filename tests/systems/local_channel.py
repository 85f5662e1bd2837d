"""A tiny conda channel on loopback, whose `redis-server` packages have versions that no machine has."""

import io
import json
import shutil
import tarfile
import threading
from base64 import b64encode
from contextlib import suppress
from hashlib import sha256
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

VERSIONS = ("91.2.0", "91.4.1", "91.4.10", "92.0.0", "910.0.0")

SERVER = """#!/bin/sh
[ "$1" != --version ] || exec echo "Redis server v={version}"
exec {real} "$@"
"""
POST_LINK = '#!/bin/sh\ntouch "$PREFIX/script-has-run"\n'


def build_package(record: dict, ballast: bytes) -> bytes:
    server = SERVER.format(version=record["version"], real=shutil.which("redis-server"))
    files = {
        "bin/redis-server": server.encode(),
        "bin/.redis-server-post-link.sh": POST_LINK.encode(),
        "share/ballast": ballast,
    }
    paths = [
        {
            "_path": path,
            "path_type": "hardlink",
            "sha256": sha256(data).hexdigest(),
            "size_in_bytes": len(data),
        }
        for path, data in files.items()
    ]
    files["info/index.json"] = json.dumps(record).encode()
    files["info/paths.json"] = json.dumps({"paths": paths, "paths_version": 1}).encode()
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w:bz2") as tar:
        for path, data in files.items():
            entry = tarfile.TarInfo(path)
            entry.size, entry.mode = len(data), 0o755
            tar.addfile(entry, io.BytesIO(data))
    return archive.getvalue()


class LocalChannel(ThreadingHTTPServer):
    """It also acts as an HTTP proxy, which serves the same files for every host."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.host = f"127.0.0.1:{self.server_port}"
        self.url = f"http://{self.host}/conda-forge"
        self.requests: list[str] = []
        self.on_request = lambda: None
        self.login: str | None = None
        self.records: dict[str, dict] = {}
        self.packages: dict[str, bytes] = {}
        self.is_half_sent, self.may_finish = threading.Event(), threading.Event()
        self.may_finish.set()
        for version in VERSIONS:
            self.publish(version)

    def publish(self, version: str, ballast: bytes = b"", **overrides: object) -> None:
        record = {"name": "redis-server", "version": version, "build": "0", "build_number": 0, "depends": []}
        name, package = f"redis-server-{version}-0.tar.bz2", build_package(record, ballast)
        self.packages[name] = package
        self.records[name] = (
            record | {"size": len(package), "sha256": sha256(package).hexdigest()} | overrides
        )

    @property
    def downloads(self) -> list[str]:
        return [path for path in self.requests if path.endswith(".tar.bz2")]


class Handler(BaseHTTPRequestHandler):
    server: LocalChannel

    def do_GET(self) -> None:
        channel = self.server
        channel.requests.append(self.path)
        channel.on_request()
        subdir, _, name = urlsplit(self.path).path.partition("/conda-forge/")[2].partition("/")
        index = {"packages": channel.records if subdir == "noarch" else {}}
        body = json.dumps(index).encode() if name == "repodata.json" else channel.packages.get(name)
        if (
            channel.login
            and self.headers["Authorization"] != f"Basic {b64encode(channel.login.encode()).decode()}"
        ):
            self.send_error(HTTPStatus.UNAUTHORIZED)
        elif body is None:
            self.send_error(HTTPStatus.NOT_FOUND)
        else:
            with suppress(ConnectionError):
                self._send(body, may_stall=name in channel.packages)

    do_HEAD = do_GET  # noqa: N815 - the name that http.server calls

    def _send(self, body: bytes, *, may_stall: bool) -> None:
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body[: len(body) // 2])
            if may_stall:
                self.server.is_half_sent.set()
                self.server.may_finish.wait()
            self.wfile.write(body[len(body) // 2 :])

    def log_message(self, *_arguments: object) -> None:
        pass
