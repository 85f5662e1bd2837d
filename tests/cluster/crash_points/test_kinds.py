"""Which instants of a recording are tried, in which order, and how they are described."""

from itertools import permutations
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.cluster.crash_points.phases import Phase, Phases
from cutheal.harness.cluster.crash_points.recorded_steps import AcknowledgedWrite, Instant, RecordedSteps
from cutheal.harness.cluster.crash_points.selection import POINTS_MIN, PointSelection, choose_instants
from cutheal.harness.cluster.leaders.leader_finder import Sighting
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.machine.disks.recording.steps import Action, Step
from cutheal.harness.machine.processes.process import ProcessState

END = 1000.0


def writes(*paths, since=1):
    return [Step(float(time), Action.WRITE, (path,)) for time, path in enumerate(paths, since)]


def recorded(steps, *, power_loss=False, gaps=(), labels=(), faults=(), sightings=()):
    nodes = [SimpleNamespace(name=name, spec=SimpleNamespace(family=""), conditions=[]) for name in steps]
    phases = Phases(0.0, labels, faults, nodes, sightings)
    return RecordedSteps(steps, (0.0, END), gaps, phases, power_loss=power_loss)


def default_and_further(steps, part=(0, 1), **options):
    chosen = choose_instants(recorded(steps, **options), PointSelection(part=part), points_min=0)
    return tuple([instant.time for instant in instants] for instants in chosen)


def times(steps, **options):
    default, further = default_and_further(steps, **options)
    return sorted(default + further)


@pytest.mark.parametrize(
    "paths",
    [
        ["wal/1.log", "wal/22.log", "wal/333.log", "wal/4.log"],
        ["00af3c.sst", "00AF4D.sst", "ffffff.sst", "123456.sst"],
        ["tmpab_cdefg", "tmpzyxwvuts", "tmp12345678", "tmpqqqqqqqq"],
        ["65/ea/20d09ff2.val", "b8/9a/342ee54d.val", "ae/43/d673d3ac.val", "cd/0f/f1e2366b.val"],
        ["db/ea/20d09ff2.val", "b8/db/342ee54d.val", "ae/43/d673d3ac.val", "cd/0f/f1e2366b.val"],
        [f"{digit * 8}-a{digit}bc-4def-8abc-{digit * 12}" for digit in "1a2b"],
    ],
)
def test_paths_that_differ_only_in_numbers_are_tried_once(paths):
    assert times({"s1": writes(*paths)}) == [1, 3, END]


@pytest.mark.parametrize("word", ["db", "ca"])
def test_a_short_name_is_not_taken_for_a_number(word):
    steps = {"s1": writes("1", "1", "1", word, word, "dbs", "feed", "1")}
    assert times(steps) == [1, 3, 4, 5, 6, 7, 8, END]


def test_the_bytes_of_a_hash_in_one_directory_leave_the_words_in_another_alone():
    steps = {"s1": writes("git/ae", "git/4f", "git/db", "git/0c", "db", "ca", "db", "ca", "ca")}
    assert times(steps) == [1, 3, 5, 7, 8, 9, END]


def test_rare_kinds_come_first():
    assert default_and_further({"s1": writes(*"aaaaab", *"aaaaa")}) == ([6, 7, END], [1, 8])


PATHS = st.lists(st.sampled_from("uvwxyz"), min_size=1, max_size=60)


def neighbors(paths, instants):
    """Return the steps that an instant follows, and those that one precedes."""
    indexes = [len(paths) if time == END else int(time) - 1 for time in instants]
    return {paths[i - 1] for i in indexes if i}, {paths[i] for i in indexes if i < len(paths)}


@given(PATHS)
def test_the_default_set_has_a_point_before_and_after_each_step_and_few_others(paths):
    default, _ = default_and_further({"s1": writes(*paths)})
    assert neighbors(paths, default) == (set(paths), set(paths))
    assert len(default) <= 2 * len(set(paths))


@given(st.lists(st.permutations("uvwxyz"), min_size=3, max_size=3))
def test_parts_cover_each_step_although_each_has_its_own_recording(recordings):
    followed, preceded = set(), set()
    for index, paths in enumerate(recordings):
        default, _ = default_and_further({"s1": writes(*paths)}, part=(index, 3))
        after, before = neighbors(paths, default)
        followed, preceded = followed | after, preceded | before
        assert len(default) <= len(paths)
    assert followed == preceded == set("uvwxyz")


def test_a_small_default_set_is_filled_up_with_further_pairs():
    steps = recorded({"s1": writes(*(path for pair in permutations("uvwxyzq", 2) for path in pair))})
    default, further = choose_instants(steps, PointSelection())
    assert (len(default), bool(further)) == (POINTS_MIN, True)


@pytest.mark.parametrize("part", [(4, 4), (-1, 4), (0, 0), "1/4", 1, (0.0, 2)])
def test_a_part_that_does_not_exist_is_refused(part):
    with pytest.raises(ValueError, match="part"):
        PointSelection(part=part)


def test_a_power_loss_gets_a_point_after_the_rare_write_that_it_can_cut():
    steps = writes(*"aaaaaaaaab")
    steps[1] = steps[1]._replace(crossed_unit=4096)
    assert 3 in default_and_further({"s1": steps}, power_loss=True)[0]


@pytest.mark.parametrize(
    ("periods", "gaps", "ended"),
    [
        pytest.param([(0.5, 1.1), (2.1, 2.9), (2.9, 3.1)], [], 2.9, id="the fewest steps"),
        pytest.param([(4.5, 5.1), (3.1, 3.9)], [], 3.9, id="the steps of any node"),
        pytest.param([(1.1, 1.9), (2.1, 2.2), (3.1, 3.9)], [], 2.2, id="then the fastest"),
        pytest.param([(0.5, 1.1), (2.1, 2.9)], [(2.5, 3)], 1.1, id="not where the files are unknown"),
        pytest.param([(-0.2, -0.1), (0.5, 1.1), (END, END + 1)], [], 1.1, id="not outside the recording"),
    ],
)
def test_the_hastiest_acknowledgment_gets_a_point_right_after_it(periods, gaps, ended):
    steps = recorded({"s1": writes(*"aaa"), "s2": writes("a", since=5)}, gaps=gaps)
    instant = steps.hastiest(AcknowledgedWrite(*period, "s1") for period in periods)
    assert ended < instant.time < ended + 0.001


def test_a_sync_is_a_point_only_with_power_loss():
    steps = {"s1": [*writes("a"), Step(2.0, Action.SYNC, ("a",))]}
    assert (times(steps), times(steps, power_loss=True)) == ([1, END], [1, 2, END])


def default_size(steps, **options):
    return len(default_and_further(steps, **options)[0])


def test_nodes_are_told_apart_only_by_their_roles():
    steps = {"s1": writes(*"aaa"), "s2": writes(*"aaa", since=11), "s3": writes(*"aaa", since=21)}
    assert len(times(steps)) == 3
    assert default_size(steps) == default_size(steps, labels=[Phase(0.0, "busy", ("s1",))]) == 2
    assert default_size(steps, sightings=[Sighting(0.0, "s1", ())]) == 3
    assert default_size(steps, labels=[Phase(0.0, "back", ("s1",), is_catching_up=True)]) == 3


def test_a_fault_begins_two_phases_whose_repeated_steps_come_last():
    fault = ActiveFault("isolate s1", facts=FaultFacts(FaultKind.ISOLATION, nodes=("s1",)))
    fault.requested_at, fault.active_since, fault.ended = 3.5, 3.6, 4.5
    steps = recorded({"s1": writes(*"aaaaaaab", *"bbbbb")}, faults=[fault])
    default, further = choose_instants(steps, PointSelection(), points_min=0)
    assert [[instant.time for instant in chosen] for chosen in (default, further)] == [
        [4, 8, END, 6],
        [1, 11, 3],
    ]
    assert [fault.description in steps.position("s1", time) for time in (3, 4, 5)] == [False, True, True]


def test_each_label_gives_one_phase_whatever_faults_begin_or_end_during_it():
    fault = ActiveFault("isolate s1", facts=FaultFacts(FaultKind.ISOLATION, nodes=("s1",)))
    fault.requested_at, fault.active_since, fault.ended = 2.0, 2.1, 3.0
    conditions = [(5.0, ProcessState.KILLED), (6.0, ProcessState.RUNNING), (9.0, ProcessState.PAUSED)]
    node = SimpleNamespace(name="s1", spec=SimpleNamespace(family=""), conditions=conditions)
    labels = [Phase(1.0, "while busy"), Phase(4.0, "while idle"), Phase(7.0, "while busy"), Phase(8.0)]
    phases = Phases(0.0, labels, [fault], [node], ())
    assert [phases.at(second + 0.5).since for second in range(10)] == [0, 1, 1, 1, 4, 4, 4, 7, 8, 9]


def test_no_point_lies_where_the_files_of_any_node_are_unknown():
    assert times({"s1": writes(*"abcd")}, gaps=[(1.0, 3.0)]) == [1, 4, END]


def test_the_end_is_tried_once_for_all_nodes():
    instants, _ = choose_instants(recorded({"s1": writes("a"), "s2": writes("b", since=2)}), PointSelection())
    assert sorted(instants) == [Instant(1, "s1"), Instant(2, "s2"), Instant(END, "s1")]


def test_a_position_names_the_steps_around_it_and_what_was_going_on():
    steps = {"s1": [*writes("wal/0.wal"), Step(2.0, Action.CREATE, ("snap/2.snap",))], "s2": []}
    described = recorded(steps, labels=[Phase(1.5, "while {node} was catching up", ("s1",))])
    assert [described.position(node, 2.0) for node in steps] == [
        "between writing `wal/0.wal` and creating `snap/2.snap`, while it was catching up",
        "with its files unchanged, while s1 was catching up",
    ]


def test_a_mapping_is_a_doubt_from_the_creation_of_its_file_until_its_last_writeback():
    mapped = [Step(2.0, Action.CREATE, ("data.mdb",)), Step(4.0, Action.WRITE_MAPPED, ("data.mdb",))]
    rebuilt = [
        Step(9.0, Action.WRITE_MAPPED, (path,)) for path in ("app.db-shm", "lock.mdb", "data/galera.cache")
    ]
    steps = recorded({"s1": mapped + rebuilt})
    assert [time for time in (1, 2, 3, 4, 5) if steps.mapped_file(time)] == [3, 4]


def test_the_point_inside_an_msync_is_no_doubt():
    page, sync = (Action.WRITE_MAPPED, ("log",)), (Action.SYNC, ("log",))
    steps = [Step(float(time), *step) for time, step in enumerate([page, page, sync, page, sync], 1)]
    default, _ = default_and_further({"s1": steps})
    certain = [time for time in default if not recorded({"s1": steps}).mapped_file(time)]
    assert any(2 < time < 2.001 or 4 < time < 4.001 for time in certain)
    assert not any(time < 2 or 3 < time < 4 for time in certain)
