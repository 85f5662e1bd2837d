"""A scripted cluster and its waits."""

import pytest

from cutheal.harness.cluster.waiting.waits import Waits
from tests.cluster.waiting.scripted import ScriptedRoster


@pytest.fixture
def roster(monkeypatch: pytest.MonkeyPatch) -> ScriptedRoster:
    return ScriptedRoster(monkeypatch)


@pytest.fixture
def waits(roster: ScriptedRoster) -> Waits:
    return Waits(roster)
