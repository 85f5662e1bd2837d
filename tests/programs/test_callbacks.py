"""A function of the user's that fails says what it was given."""

from dataclasses import replace

import pytest

from cutheal import ExternalProgram, Wsgi


def make_app(_node):
    def app(_environ, start_response):
        start_response("200 OK", [])
        return [b"{}"]

    return app


def expects_a_node(node, *_):
    return node.api.get("/").json()


@pytest.mark.parametrize(
    ("keyword", "given"),
    [("data", "HttpClient"), ("ready", "HttpClient"), ("connect", "NodePlan"), ("form", "Cluster, list")],
)
def test_a_failed_function_of_a_program_names_its_arguments(cluster_factory, keyword, given):
    program = replace(ExternalProgram(Wsgi(make_app), **{keyword: expects_a_node}), name="copy")
    with pytest.raises(AttributeError) as raised:
        cluster_factory(program=program, nodes=1)
    (note,) = raised.value.__notes__
    assert f"{keyword}=" in note
    assert f"({given})" in note


@pytest.mark.cluster(program=ExternalProgram(Wsgi(make_app)), nodes=1)
def test_a_failed_function_of_a_workload_names_its_arguments(cluster):
    check = cluster.check("set", add=expects_a_node, read=expects_a_node)
    with pytest.raises(AttributeError, match=r"\(<HttpClient>, '"), check:
        pass
