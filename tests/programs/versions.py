"""Two versions of a store that keeps one value in its data directory."""

import os
from pathlib import Path

from cutheal import ExternalProgram, HttpOk, Wsgi


def make_app(node):
    """Store the body of a POST request. Respond with the version at /version, and else with the value."""
    file = Path(node.data_dir, "value")
    version = os.environ["VERSION"]
    if version == "strict" and file.exists():
        raise SystemExit("cannot read the data of an older version")

    def app(environ, start_response):
        if environ["REQUEST_METHOD"] == "POST":
            file.write_bytes(environ["wsgi.input"].read())
        start_response("200 OK", [])
        if environ["PATH_INFO"] == "/version":
            return [version.encode()]
        return [file.read_bytes() if file.exists() else b""]

    return app


def store(version, **settings):
    settings = {"name": f"store {version}", "ready": HttpOk("/"), "digest": "/", "boot_real_s": 60} | settings
    return ExternalProgram(Wsgi(make_app, env={"VERSION": version}), **settings)


OLD, NEW, STRICT = store("1"), store("2"), store("strict")


def running_versions(cluster):
    return [node.api.get("/version").text for node in cluster.nodes]
