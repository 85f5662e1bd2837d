"""Each kind of fault is one value, from which its call, its command and its stored form are derived."""

import inspect
import pickle
from operator import attrgetter

import msgspec
import pytest

from cutheal import Capability, Cluster, Node, Schedule
from cutheal.harness.faults import catalog
from cutheal.harness.faults.commands import COMMAND_TYPES
from cutheal.harness.faults.model import NodeFault, SelectedRequests
from cutheal.harness.faults.scheduled import STORED_FORMS, scheduled
from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.machine.processes.process import ProcessState

STORED = [
    (
        catalog.PartitionNodes(sides=(("s1",), ("s2",))),
        {"fault": "partition", "sides": [["s1"], ["s2"]], "cut": "blackhole"},
    ),
    (
        catalog.CutOneWay(source="s1", target="s2", cut="reset", port=80, requests=SelectedRequests(after=2)),
        {
            "fault": "one-way",
            "source": "s1",
            "target": "s2",
            "cut": "reset",
            "port": 80,
            "requests": {"after": 2},
        },
    ),
    (catalog.KillNode(node="s1"), {"fault": "kill", "node": "s1"}),
    (catalog.LosePower(node="s1"), {"fault": "power", "node": "s1", "seed": None}),
    (catalog.LosePower(seed=7), {"fault": "all-power", "seed": 7}),
    (catalog.AddNode(), {"fault": "join"}),
    (catalog.CorruptFiles(node="s1"), {"fault": "rot", "node": "s1", "seed": 0, "files": "**/*"}),
]


@pytest.mark.parametrize(("fault", "stored"), STORED, ids=[stored["fault"] for _, stored in STORED])
def test_a_fault_is_stored_under_its_released_names_and_read_back(fault, stored):
    schedule = Schedule(nodes=("s1", "s2"), faults=(scheduled(fault, at_s=1, for_s=2),), for_s=3)
    assert msgspec.json.decode(schedule.to_json())["faults"] == [{"at_s": 1, "for_s": 2, **stored}]
    assert Schedule.from_json(schedule.to_json()).faults[0].fault == fault
    assert pickle.loads(pickle.dumps(schedule)) == schedule


def test_a_power_loss_with_an_empty_name_does_not_become_one_of_all_nodes():
    with pytest.raises(ValueError, match="power: "):
        STORED_FORMS["power"](node="", at_s=0, for_s=1)


@pytest.mark.parametrize("fault_type", catalog.FAULT_TYPES, ids=attrgetter("__name__"))
def test_a_kind_names_a_real_capability_state_and_methods(fault_type):
    owner = Node if issubclass(fault_type, NodeFault) else Cluster
    assert fault_type.needs in (None, *Capability)
    assert fault_type.leaves_node in (None, *ProcessState)
    assert not fault_type.ends_with or inspect.isfunction(getattr(owner, fault_type.ends_with))
    assert (fault_type in COMMAND_TYPES.values()) is fault_type.is_command
    assert not fault_type.is_command or hasattr(owner, fault_type.__struct_config__.tag)


@pytest.mark.parametrize(
    ("fault", "other", "conflicts"),
    [
        (catalog.KillNode(node="s1"), catalog.PauseNode(node="s1"), True),
        (catalog.KillNode(node="s1"), catalog.KillNode(node="s2"), False),
        (catalog.LosePower(), catalog.SetClock(node="s2", wrong="+1s"), True),
        (catalog.KillNode(node="s1"), catalog.InjectDiskFault(node="s1", trouble="full"), False),
        (
            catalog.InjectDiskFault(node="s1", trouble="slow"),
            catalog.InjectDiskFault(node="s1", trouble="full"),
            True,
        ),
        (catalog.Isolate(node="s1"), catalog.Isolate(node="s1"), False),
    ],
    ids=str,
)
def test_faults_conflict_only_over_one_process_or_one_disk(fault, other, conflicts):
    assert fault.conflicts_with(other, ["s1", "s2"]) is other.conflicts_with(fault, ["s1", "s2"]) is conflicts


def test_generated_code_says_that_a_delay_applies_to_the_request():
    fault = catalog.CutOneWay(source="a", target="b", cut="hold", requests=SelectedRequests(matching="SET"))
    assert fault.call.keywords == {"cut": "hold", "times": 1, "matching": "SET", "direction": "requests"}


@pytest.mark.parametrize(
    ("name", "reset", "stored_name"),
    [
        ("reset", False, "lose_request"),
        ("lose_replies", True, "lose_reply"),
        ("lose_replies", False, "half_open"),
    ],
)
def test_a_sweep_fault_is_spelled_as_on_a_link_and_keeps_its_stored_name(name, reset, stored_name):
    fault = SweepFault.parse(name, reset=reset)
    assert fault is SweepFault(stored_name)
    assert fault.spelling == f'"{name}"' + (", reset=True" if reset else "")


@pytest.mark.parametrize(
    ("name", "reset"),
    [
        ("lose_requests", False),
        ("refuse", True),
        (["reset"], False),
        ("lose_request", False),
        ("lose_reply", False),
        ("half_open", False),
    ],
)
def test_a_fault_that_a_sweep_cannot_inject_is_rejected(name, reset):
    with pytest.raises(ValueError, match='"reset"'):
        SweepFault.parse(name, reset=reset)
