"""A test that fails over an HTTP status of 500 shows the traceback that the node has logged."""

from tests.plugin.conftest import InnerRun

SHOP = """
import requests
from cutheal import ExternalProgram, Wsgi

def make_app(node):
    def app(environ, start_response):
        path = environ["PATH_INFO"]
        if path == "/silent":
            print("out of", "stock", flush=True)
            start_response("500 Internal Server Error", [])
            return [b""]
        raise KeyError(f"{node.name} lacks {path[1:]}")
    return app

@pytest.fixture(scope="module")
def shop(cluster_factory_module):
    return cluster_factory_module(program=ExternalProgram(Wsgi(make_app)), nodes=2)

@pytest.fixture(autouse=True)
def dated_logs(shop):
    yield
    for node in shop.nodes:  # A thread does this a moment later, which may be after the next test has begun.
        node.log.record_size()

def status(node, path):
    return requests.get(f"http://{node.address}/{path}", timeout=60).status_code

def test_with_the_nodes_client(shop):
    status(shop["s1"], "cups")
    shop["s2"].api.get("/tea")

def test_with_another_client(shop):
    assert status(shop["s1"], "cake") == 200

def test_without_a_traceback(shop):
    shop["s1"].api.get("/silent")

def test_for_another_reason(shop):
    status(shop["s1"], "milk")
    assert not shop.nodes
"""


def test_the_terminal_shows_the_traceback_behind_a_500_and_no_other(inner: InnerRun) -> None:
    result = inner(test=SHOP)
    result.assert_outcomes(failed=4)
    shown = [line for line in result.stdout.lines if line.startswith(("KeyError: ", "out of stock"))]
    assert shown == ["KeyError: 's2 lacks tea'", "KeyError: 's1 lacks cake'", "out of stock"]
    result.stdout.fnmatch_lines(["*- * s2 -*", "Traceback *", "*test_inner.py*, in app", "KeyError: *"])
