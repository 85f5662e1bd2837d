"""Attributes and methods that have been renamed still work under their released names."""

from dataclasses import replace

import pytest

from cutheal import Cluster, Node, Nodecore, Schedule
from cutheal.harness.faults.active import ActiveFault, ClockFault
from cutheal.harness.network.proxies.verification.matrix import Evidence, Reading
from cutheal.harness.programs.variant import PLAIN, variant_of


def test_old_attributes_of_a_fault_read_and_write_the_new_ones() -> None:
    fault = ActiveFault("isolate s1")
    fault.requested_at, fault.active_since, fault.had_no_effect = 1.0, 2.0, True
    assert (fault.asked, fault.in_force_since, fault.is_in_vain) == (1.0, 2.0, True)
    fault.met = "3 packets"
    assert fault.impact == "3 packets"
    assert fault.told == "isolate s1: 3 packets"


def test_subclass_of_a_fault_has_its_own_and_the_inherited_old_names() -> None:
    fault = ClockFault("s1", "+30s", heal=lambda _: None)
    assert fault.wrong.ahead_s == 30
    assert fault.told == fault.description


def test_old_methods_are_the_new_ones() -> None:
    arguments = {"seed": 7, "nodes": ["s1", "s2"], "for_s": 60}
    assert Schedule.drawn(**arguments) == Schedule.generate(**arguments)
    assert Cluster.doubt is Cluster.stall_warning


def test_old_members_of_a_node_act_on_it(cluster: Cluster) -> None:
    node: Node = cluster.nodes[0]
    node.process.kill()
    node.process.wait(10)
    assert node.crashed() is not None
    assert (node.condition, node.power_seeds) == ("crashed", [])


def test_reading_of_a_link_keeps_the_old_name_of_its_evidence() -> None:
    assert Reading(evidence=Evidence.CONNECT).judge is Evidence.CONNECT


@pytest.mark.cluster(cp=True, profile="corrected", nodes=2)
def test_a_plan_has_the_fields_that_it_had_for_nodecore(cluster):
    s1, s2 = cluster.nodes
    (raft_link,) = (link for link in cluster.links.links if link.name == "raft-s1-s2")
    assert (s1.plan.profile, s1.plan.raft_join, s1.plan.probe_dial) == ("corrected", False, ())
    assert s1.plan.raft_dial == ((s2.address, raft_link.listen),)
    assert s2.plan.raft_address == raft_link.upstream
    changes = {"profile": "documented", "raft_address": "", "raft_dial": (), "probe_dial": (("a:1", "b:2"),)}
    changed = replace(s1.plan, **changes)
    assert {name: getattr(changed, name) for name in changes} == changes
    assert replace(s1.plan, raft_join=True).raft_join


def test_the_former_internals_of_a_node_still_work(cluster):
    node = cluster["s1"]
    assert node.launch().name == "s1"
    assert (node.misplaced(), node.crashed(), node.power_seeds) == ("", None, [])
    node.tell = print
    assert node.tell is print
    node.check_disk()
    node.kill()
    node.dial_instances((("127.0.0.1:1", "127.0.0.1:2"),))
    assert "127.0.0.1:1=127.0.0.1:2" in node.launch().argv


def test_a_program_may_have_an_attribute_called_variant(cluster_factory):
    program = type("Tuned", (Nodecore,), {"variant": "fast"})()
    assert cluster_factory(program=program, nodes=1, cp=True).leader().name == "s1"
    assert variant_of(program) is PLAIN
