"""A `Wsgi` or `Function` node obeys the variables that Python reads only when it starts."""

import importlib
import json
import locale
import os
import subprocess
import sys

import psutil
import pytest

from cutheal import ExternalProgram, Wsgi


def make_app(_node):
    def app(environ, start_response):
        library = environ["PATH_INFO"].strip("/")
        facts = {
            "version": importlib.import_module(library).VERSION if library else None,
            "hash": hash("text"),
            "optimize": sys.flags.optimize,
            "encoding": locale.getencoding(),
            "stdin": sys.stdin.read(),
            "pid": os.getpid(),
        }
        start_response("200 OK", [])
        return [json.dumps(facts).encode()]

    return app


FACTORY = """
def make_app(_node):
    def app(environ, start_response):
        start_response("200 OK", [])
        return [VERSION.encode()]
    return app
"""


@pytest.fixture
def old_library(tmp_path, monkeypatch):
    """The directory of an old version of a library, of which pytest imports another."""
    for version in ("old", "installed"):
        (tmp_path / version).mkdir()
        (tmp_path / version / "shop_library.py").write_text(f"VERSION = {version!r}{FACTORY}")
    monkeypatch.syspath_prepend(tmp_path / "installed")
    yield str(tmp_path / "old")
    sys.modules.pop("shop_library", None)


def start(cluster_factory, factory=make_app, **env):
    return cluster_factory(program=ExternalProgram(Wsgi(factory, env=env)), nodes=1)["s1"]


def test_pythonpath_comes_before_the_path_of_pytest_also_after_a_restart(cluster_factory, old_library):
    node = start(cluster_factory, PYTHONPATH=old_library)
    assert node.api.get("/shop_library").json()["version"] == "old"
    assert node.terminate().status == 0
    node.restart()
    facts = node.api.get("/shop_library").json()
    assert (facts["version"], facts["stdin"], facts["pid"]) == ("old", "", node.pid)
    assert str(node.data_dir) not in " ".join(psutil.Process(node.pid).cmdline())  # The plan has secrets.


def test_pythonpath_also_chooses_the_module_of_the_factory(cluster_factory, old_library):
    factory = importlib.import_module("shop_library").make_app
    assert start(cluster_factory, factory, PYTHONPATH=old_library).api.get("/").text == "old"


def test_the_flags_and_the_locale_are_those_of_a_new_interpreter(cluster_factory):
    env = {"PYTHONHASHSEED": "7", "PYTHONOPTIMIZE": "1", "LC_ALL": "C"}
    code = "import locale; print(hash('text'), locale.getencoding())"
    expected = subprocess.check_output([sys.executable, "-c", code], env=os.environ | env, text=True).split()
    facts = start(cluster_factory, **env).api.get("/").json()
    assert [str(facts["hash"]), facts["encoding"], facts["optimize"]] == [*expected, 1]


def test_a_variable_that_the_test_sets_counts_too(cluster_factory, monkeypatch):
    assert start(cluster_factory).api.get("/").json()["optimize"] == 0
    monkeypatch.setenv("PYTHONOPTIMIZE", "2")
    assert start(cluster_factory).api.get("/").json()["optimize"] == 2
