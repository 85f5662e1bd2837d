"""A follower that logs who leads is not taken for the leader."""

import os

import pytest

from cutheal import ExternalProgram, Unsupported, Wsgi


def make_app(_node):
    print(os.environ["LINE"])

    def app(_environ, start_response):
        start_response("200 OK", [])
        return []

    return app


def logging(line):
    return ExternalProgram(Wsgi(make_app, env={"LINE": line}))


def test_a_line_that_names_a_peer_by_an_address_of_its_own_form_is_about_that_peer(cluster_factory):
    line = "I0105 12:11:31.828987 master_server.go:220 [{name}:9333.19333] s1:9333.19333 becomes leader."
    cluster = cluster_factory(program=logging(line), nodes=3)
    assert [cluster.leader(among=[node]) for node in cluster.nodes] == [cluster["s1"], None, None]


def test_an_id_that_several_nodes_log_makes_none_of_them_the_leader(cluster_factory):
    cluster = cluster_factory(program=logging("node 7 became leader"), nodes=2)
    with pytest.raises(Unsupported, match="leader="):
        cluster.leader(among=["s2"])
