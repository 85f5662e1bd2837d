"""Runs tests against a mutant, and decides whether a failure is a kill."""

from msgspec import Struct

from tests.mutants.baseline import Baseline
from tests.mutants.mutant import Mutant
from tests.mutants.scratch import Run, Scratch
from tests.mutants.targets import Suite, Target


class Stage(Struct, frozen=True):
    """Either the tests of a suite that are near a mutant, or all its other tests."""

    suite: Suite
    is_near: bool

    @property
    def name(self) -> str:
        return f"near-{self.suite.name}" if self.is_near else self.suite.name


def stages_of(target: Target) -> list[Stage]:
    """Return the stages in their order. The near ones kill most mutants, each within seconds."""
    near = [Stage(suite, is_near=True) for suite in target.suites if suite.is_traced]
    return near + [Stage(suite, is_near=False) for suite in target.suites]


class StageRunner:
    """Tests mutants in one stage, and records the result in each mutant."""

    def __init__(self, scratch: Scratch, stage: Stage) -> None:
        self._scratch, self._stage = scratch, stage
        self._baseline = Baseline(scratch, stage.suite)

    def test(self, mutant: Mutant) -> None:
        source = mutant.apply((self._scratch.root / mutant.path).read_text())
        if source is None:
            mutant.is_obsolete = True
            return
        tests = self._select(mutant)
        while tests:
            with self._scratch.mutated(mutant.path, source):
                run = self._run(tests)
            if run.has_passed:
                break
            # Without a failed test, the last test has hung or crashed, or else an import has failed.
            suspect = (run.failed or list(run.durations_s)[-1:] or tests)[0]
            is_certain = self._stage.suite.is_deterministic and bool(run.failed)
            if is_certain or self._fails_only_with(mutant, source, suspect):
                mutant.killed_by = suspect
                return
            mutant.flaky.append(suspect)
            tests.remove(suspect)
        mutant.survived.append(self._stage.name)

    def _select(self, mutant: Mutant) -> list[str]:
        near = self._baseline.tests_near(mutant) if self._stage.suite.is_traced else []
        if self._stage.is_near:
            return near
        return [test for test in self._baseline.durations_s if test not in near]

    def _fails_only_with(self, mutant: Mutant, source: str, test: str) -> bool:
        """Return whether a test passes alone without the mutant, and then fails again with the mutant."""
        if not self._run([test]).has_passed:
            return False
        with self._scratch.mutated(mutant.path, source):
            return not self._run([test]).has_passed

    def _run(self, tests: list[str]) -> Run:
        return self._scratch.test(self._stage.suite, self._baseline.timeouts_s(tests), "-x")
