"""The same events produce the same effects in every process."""

import hashlib
import os
import subprocess
import sys
from pathlib import Path

from cutheal.nodecore.core.model.events import NodeEffect
from tests.nodecore.core.health_check_world import IPS, CheckedWorld
from tests.nodecore.core.simulated_client import Agent
from tests.nodecore.core.world_helpers import both_ways

ROOT = Path(__file__).parents[3]


class HashingWorld(CheckedWorld):
    """A simulation that hashes every effect of every node, in order."""

    def __init__(self) -> None:
        self.digest = hashlib.sha256()
        self.effects = 0
        super().__init__(seed=5)

    def _perform(self, address: str, effects: list[NodeEffect]) -> None:
        for effect in effects:
            self.effects += 1
            self.digest.update(f"{self.now!r} {address} {effect!r}\n".encode())
        super()._perform(address, effects)


def run_digest() -> str:
    """Return the effect count and digest of a run with clients, health checks, a cut, a heal and a kill."""
    world = HashingWorld()
    s1, s2, s3 = world.addresses
    services = [f"g@@{name}" for name in ("a", "b", "c", "d", "e")]
    for number in range(3):
        Agent(world, f"C{number}", f"10.1.0.{number}", services)
    world.register()
    world.run(10.0)
    world.dead[IPS[0]] = None
    world.cut(both_ways([s1, s2, "C0", "C1"], [s3, "C2"]))
    world.run(45.0)
    world.change_members(s1, (s3, s2, s1, "10.0.0.9:1"))
    world.heal()
    world.run(10.0)
    world.kill(s2)
    world.run(10.0)
    world.start(s2)
    world.run(15.0)
    return f"{world.effects} {world.digest.hexdigest()}"


def test_effects_do_not_depend_on_the_hash_seed() -> None:
    """Sets of strings have a different order in a process with another hash seed."""
    command = [
        sys.executable,
        "-c",
        "from tests.nodecore.core.test_determinism import run_digest; print(run_digest())",
    ]
    environment = {**os.environ, "PYTHONHASHSEED": "7"}
    other = subprocess.run(command, check=True, capture_output=True, text=True, cwd=ROOT, env=environment)
    assert other.stdout.strip() == run_digest()
    assert int(other.stdout.split()[0]) > 1000
