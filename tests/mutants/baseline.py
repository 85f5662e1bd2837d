"""The run of a suite without mutants, which shows how long each test takes and which lines the test runs."""

import msgspec
from coverage import CoverageData

from tests.mutants.mutant import Mutant
from tests.mutants.scratch import BASELINE_TIMEOUT_S, Scratch
from tests.mutants.targets import Suite

TIMEOUT_FACTOR = 5
NEAR_BUDGET_S = 12.0


class Baseline:
    """Runs the suite once for each scratch copy, and ends the program unless the suite passes."""

    def __init__(self, scratch: Scratch, suite: Suite) -> None:
        self._scratch, self._suite = scratch, suite
        self._coverage_file = scratch.root / f"baseline-{suite.name}.coverage"
        saved = scratch.root / f"baseline-{suite.name}.json"
        if not saved.exists():
            saved.write_bytes(msgspec.json.encode(self._measure()))
        self.durations_s = msgspec.json.decode(saved.read_bytes(), type=dict[str, float])

    def timeouts_s(self, tests: list[str]) -> dict[str, float]:
        return {test: self._suite.min_timeout_s + TIMEOUT_FACTOR * self.durations_s[test] for test in tests}

    def tests_near(self, mutant: Mutant) -> list[str]:
        """Return the quickest tests that run the mutated line. For a constant, the whole file counts."""
        data = CoverageData(str(self._coverage_file))
        data.read()
        by_line = data.contexts_by_lineno(str(self._scratch.root / mutant.path))
        contexts = by_line.get(mutant.line, [])
        if contexts == [""]:  # The line runs only at import.
            contexts = [context for of_line in by_line.values() for context in of_line]
        covering = {context.rpartition("|")[0] for context in contexts} & self.durations_s.keys()
        near, total_s = [], 0.0
        for test in sorted(covering, key=self.durations_s.__getitem__):
            if total_s < NEAR_BUDGET_S:
                near.append(test)
                total_s += self.durations_s[test]
        return near

    def _measure(self) -> dict[str, float]:
        scratch, suite = self._scratch, self._suite
        print(f"running the {suite.name} tests without mutants", flush=True)
        # pytest-cov records no contexts with `--dist` but without workers.
        tracing = (
            [f"--cov={scratch.root}", "--cov-context=test", "--cov-report=", "--dist=no"]
            if suite.is_traced
            else []
        )
        run = last_run = scratch.test(suite, None, *tracing)
        if run.failed:  # Tracing or a busy machine can fail a test.
            print(f"repeating {', '.join(run.failed)}", flush=True)
            last_run = scratch.test(suite, dict.fromkeys(run.failed, BASELINE_TIMEOUT_S))
        if not last_run.has_passed:
            raise SystemExit(
                f"the {suite.name} tests fail without mutants; see {scratch.log}, then use --retest"
            )
        if suite.is_traced:
            (scratch.root / ".coverage").replace(self._coverage_file)
        return run.durations_s
