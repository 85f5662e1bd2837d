"""Health checks converge on a simulated cluster after random faults."""

import random

import pytest

from tests.nodecore.core.health_check_world import IPS, SETTLED_S, CheckedWorld
from tests.nodecore.core.world_helpers import both_ways

pytestmark = pytest.mark.requirement("R19")


@pytest.mark.parametrize("seed", range(3))
def test_all_nodes_converge_on_the_true_health(seed: int) -> None:
    """Nodes are killed, paused and cut off from peers and instances, and instances die and recover."""
    rng = random.Random(seed)
    world = CheckedWorld(seed)
    world.register()
    for _ in range(6):
        node, other = rng.sample(world.addresses, 2)
        ip = rng.choice(IPS)
        match rng.randrange(5):
            case 0:
                world.kill(node)
                world.later(rng.uniform(1, 20), lambda node=node: world.start(node))
            case 1:
                world.pause(node)
                world.later(rng.uniform(1, 20), lambda node=node: world.resume(node))
            case 2:
                world.cut(both_ways([node], [other]))
            case 3:
                world.cut(both_ways([node], [ip]))
            case 4 if ip in world.dead:
                del world.dead[ip]
            case 4:
                world.dead[ip] = None
        world.run(rng.uniform(5, 25))
    world.heal()
    world.run(SETTLED_S)
    world.register()  # A restarted node would replay this from its journal.
    world.run(2 * SETTLED_S)
    assert [world.health(address) for address in world.addresses] == [world.expected_health(*world.dead)] * 3
