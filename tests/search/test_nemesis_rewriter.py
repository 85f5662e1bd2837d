"""A test's nemesis block is rewritten as direct fault calls."""

from dataclasses import replace
from textwrap import dedent

import pytest

from cutheal.harness.faults.schedule import AllPower, Disk, Fault, Kill, OneWay, Partition, Rot
from cutheal.harness.search.fault_script import FaultScript, Phase, WorkloadSize
from cutheal.harness.search.nemesis_rewriter import NemesisRewriter
from cutheal.harness.search.syntax_trees import CannotRewrite, to_source

SHOP = '''
import json
import pytest
from shop import SHOP, order as place

pytestmark = pytest.mark.cluster(program=SHOP)
CUSTOMERS = ["ann", "bob"]

@pytest.fixture
async def customers(prices):
    return CUSTOMERS

@pytest.fixture
def prices():
    return json.loads("{}")

def test_orders(cluster, customers):
    """All orders arrive."""
    with cluster.nemesis(for_s=60) as rounds:
        for n in rounds:
            place(cluster.nodes[n % 3], CUSTOMERS[n // 2], f"order {n}")
    cluster.wait_converged(within_s=20)
'''


PARTITION = Partition(at_s=0, for_s=9, sides=(("s1",), ("s2", "s3")))


LATE = OneWay(at_s=0, for_s=9, source="s1", target="s2", cut="slow(200)")


DEAD = Kill(at_s=0, for_s=9, node="s3")


def rewritten(source: str, faults: tuple[Fault, ...], events: tuple[int, ...], *phases: Phase) -> str:
    script = FaultScript(faults=faults, events=events, phases=phases)
    function = NemesisRewriter(source, "test_orders").rewrite(script)
    return "\n".join(to_source(statement) for statement in function.body)


def test_nested_cuts_become_with_blocks_and_overlapping_cuts_are_healed_by_name() -> None:
    once, nothing = Phase(rounds=1), Phase()
    assert rewritten(
        SHOP, (PARTITION, DEAD), (0, 1, 1, 0), nothing, nothing, once, nothing, Phase(2, 5)
    ) == dedent(
        """\
        with cluster.partition(["s1"], ["s2", "s3"]):
            cluster["s3"].kill()
            place(cluster.nodes[0], CUSTOMERS[0], "order 0")
            cluster["s3"].restart()
        for n in range(1, 3):
            place(cluster.nodes[n % 3], CUSTOMERS[n // 2], f'order {n}')
        cluster.run_for(5)
        cluster.wait_ready(within_s=200, converged=False)
        cluster.wait_converged(within_s=20)"""
    )
    assert rewritten(SHOP, (PARTITION, LATE), (0, 1, 0, 1), *[nothing] * 5) == dedent(
        """\
        cut_0 = cluster.partition(["s1"], ["s2", "s3"])
        cut_1 = cluster.cut("s1", "s2", cut="slow(200)")
        cut_0.heal()
        cut_1.heal()
        cluster.wait_converged(within_s=20)"""
    )


def test_amplifying_a_script_doubles_its_longest_wait_or_repeats_it() -> None:
    source = SHOP.replace("for n in rounds:", "pass").replace(" " * 12 + "place(", " " * 8 + "#")
    script = FaultScript(faults=(DEAD,), events=(0, 0), phases=(Phase(0, 1), Phase(1, 4), Phase(0, 2)))
    longer, *_, often = script.amplified()
    assert [phase.wait_s for phase in longer.phases] == [1, 8, 2]
    at_once = FaultScript(faults=(DEAD,), events=(0, 0), phases=(Phase(), Phase(), Phase()))
    assert next(at_once.amplified()).phases[0] == Phase(0, 1)  # Clients need time to write.
    assert "\n".join(
        map(
            to_source,
            NemesisRewriter(source, "test_orders").rewrite(often.without_idle_time(has_loop=False)).body,
        )
    ) == dedent(
        """\
        for _ in range(9):
            cluster.run_for(1)
            cluster["s3"].kill()
            cluster.run_for(4)
            cluster["s3"].restart()
            cluster.run_for(1)
            cluster.wait_ready(within_s=200, converged=False)
        cluster.wait_converged(within_s=20)"""
    )


def test_the_first_fault_can_follow_an_acknowledged_write_or_a_short_delay() -> None:
    checked = SHOP.replace("with cluster", 'with cluster.check("set", SHOP) as clients, cluster')
    test = NemesisRewriter(checked, "test_orders")
    script = FaultScript(faults=(DEAD,), events=(0, 0), phases=(Phase(0, 1), Phase(), Phase()))
    after_write, *later = script.with_other_start_times(has_clients=bool(test.clients_name))
    text = to_source(test.rewrite(after_write))
    assert text.index("clients.acknowledged > acknowledged") < text.index("kill()")
    assert [variant.phases[0].wait_s for variant in later] == [1.3, 1.6, 1.9]


def test_disk_faults_and_power_loss_are_rewritten() -> None:
    power_loss, full = AllPower(at_s=0, for_s=9, seed=7), Disk(at_s=0, for_s=9, node="s1")
    corruption = Rot(at_s=0, for_s=9, node="s2", seed=3, files="*.db")
    nothing = [Phase()] * 7
    assert rewritten(SHOP, (power_loss, full, corruption), (0, 0, 1, 2, 2, 1), *nothing) == dedent(
        """\
        cluster.lose_power(seed=7)
        for node in cluster.nodes:
            node.restart()
        with cluster["s1"].disk.full():
            cluster["s2"].kill()
            cluster["s2"].disk.flip_bits("*.db", seed=3)
            cluster["s2"].restart()
        cluster.wait_ready(within_s=200, converged=False)
        cluster.wait_converged(within_s=20)"""
    )


def test_a_script_shrinks_in_faults_rounds_clients_and_keys() -> None:
    source = SHOP.replace(
        "    with cluster", '    plan = WorkloadPlan(clients=6, keys=["a", "b"])\n    with cluster'
    )
    test = NemesisRewriter(source, "test_orders")
    script = FaultScript(
        faults=(PARTITION, DEAD),
        events=(0, 1, 1, 0),
        phases=(Phase(1), Phase(), Phase(2, 4), Phase(), Phase(1)),
        workload_size=test.workload_size,
    )
    assert script.with_only([0]).phases == (Phase(1), Phase(2, 4), Phase(1))
    assert script.without_faults().phases == (Phase(4, 4),)
    smaller = list(script.smaller(has_loop=True))
    assert {len(variant.events) for variant in smaller} == {4, 2}
    least = script.with_only([1]).without_idle_time(has_loop=True)
    assert least not in least.smaller(has_loop=True)
    fewest = next(variant for variant in smaller if variant.workload_size.clients == 1)
    assert 'clients=1, keys=["a", "b"]' in to_source(test.rewrite(fewest))
    assert [variant.workload_size.keys for variant in smaller if variant.workload_size.clients == 6].count(
        1
    ) == 1


def test_limiting_the_clients_leaves_smaller_plans_unchanged() -> None:
    plans = "    many = WorkloadPlan(clients=3)\n    single = WorkloadPlan(clients=1)\n    with cluster"
    test = NemesisRewriter(SHOP.replace("    with cluster", plans), "test_orders")
    script = FaultScript(faults=(), events=(), phases=(Phase(),), workload_size=test.workload_size)
    assert "clients=3)\n    single = WorkloadPlan(clients=1)" in to_source(test.rewrite(script))
    fewer = replace(script, workload_size=WorkloadSize(clients=2))
    assert "clients=2)\n    single = WorkloadPlan(clients=1)" in to_source(test.rewrite(fewer))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("in rounds", "in tuple(rounds)"),
        ("cluster.nemesis(for_s=60)", "faults()"),
        ("test_orders", "test_it"),
    ],
)
def test_an_unsupported_test_structure_is_rejected(old: str, new: str) -> None:
    with pytest.raises(CannotRewrite):
        NemesisRewriter(SHOP.replace(old, new), "test_orders")
