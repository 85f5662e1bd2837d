"""A clock that advances only when the test's thread pauses, so that deadlines are exact and cost no time."""

import threading
from types import ModuleType

import pytest

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.waits import waiting
from cutheal.harness.machine.waits.waiting import pause

START_S = 1000.0
READINGS_MAX = 100_000


class VirtualClock:
    """Replaces the clock of `wait_for` and of some further modules. Other threads keep the real one."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *modules: ModuleType) -> None:
        self._now_s = START_S
        self._readings = 0
        self._thread = threading.current_thread()
        monkeypatch.setattr(waiting, "pause", self.pause)
        for module in (waiting, *modules):
            monkeypatch.setattr(module, "monotonic", self.now)

    @property
    def elapsed_s(self) -> float:
        return self._now_s - START_S

    def now(self) -> float:
        if threading.current_thread() is not self._thread:
            return monotonic()
        self._readings += 1
        if self._readings == READINGS_MAX:
            pytest.fail("the wait does not end")
        return self._now_s

    def pause(self, real_s: float) -> None:
        if threading.current_thread() is self._thread:
            assert real_s >= 0
            self._now_s += real_s
        else:
            pause(real_s)
