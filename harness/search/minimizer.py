"""Shrinks a failed test by delta debugging, down to the fewest faults, waits, rounds and nodes.

The goal is a standalone test with direct fault calls instead of a nemesis. A first version is written before
any run, and each smaller version that fails overwrites it, so an interrupted search still leaves a result.
"""

import ast
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from importlib.util import decode_source
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.cluster.reuse.age import ClusterAge
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.search.aged_failures import smaller_aged_runs
from cutheal.harness.search.fault_script import FaultScript
from cutheal.harness.search.generated_file import render_docstring, render_imports, render_schedule
from cutheal.harness.search.nemesis_rewriter import NemesisRewriter
from cutheal.harness.search.replay_case import ReplayCase
from cutheal.harness.search.role_form import role_form, with_actual_times
from cutheal.harness.search.run_protocol import RunOutcome, RunReport
from cutheal.harness.search.schedule_shrinker import (
    Schedules,
    count_faults,
    with_fewer_faults,
)
from cutheal.harness.search.script_shrinker import ScriptShrinker
from cutheal.harness.search.shrink_oracle import (
    ATTEMPTS_PER_WORKER,
    Candidate,
    ShrinkOracle,
)
from cutheal.harness.search.source_shrinker import remove_faults, smaller_sources
from cutheal.harness.search.syntax_trees import CannotRewrite, find_function, stripped_copy, to_source
from cutheal.outcomes.errors import CuthealError

SCHEDULE_VARIABLE = "SCHEDULE"
"""The constant that holds the schedule in a generated test that needs exact timing."""


class NotReproduced(CuthealError):
    """A test no longer fails under the faults of its bundle, for example because the bug was fixed."""


class GeneratedTest(NamedTuple):
    """The source of a generated test file, and a summary of what remains, such as "2 of 3 faults"."""

    source: str
    summary: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ShrinkResult:
    """The outcome of shrinking a failed test.

    Args:
        schedules: The smallest schedules that make the test fail, one for each block.
        tests: The generated tests, from the largest to the smallest.
        why_no_test: If `tests` is empty, the reason why no test could be generated.
        age: The age that a cluster needs before `schedules` make it fail, if it needs one.

    """

    schedules: Schedules
    tests: tuple[GeneratedTest, ...] = ()
    why_no_test: str | None = None
    age: ClusterAge | None = None


class Minimizer:
    """Shrinks one failed test.

    Args:
        case: The failure, as its bundle recorded it.
        location: The response to a `locate_only` request, which names the test's file and function.
        oracle: Decides whether a variant still fails.
        log: Receives a line about each stage.
        write: Receives the source of the smallest test so far.

    """

    def __init__(
        self,
        case: ReplayCase,
        location: RunReport,
        oracle: ShrinkOracle,
        log: Callable[[str], object],
        write: Callable[[str], object],
    ) -> None:
        self._case = case
        self._location = location
        self._function_name = location.function.partition("[")[0]
        self._oracle = oracle
        self._log = log
        self._write = write
        self._tests_by_function: dict[str, GeneratedTest] = {}
        self._error_message = case.message
        """The error of the latest variant that failed, which the generated docstring quotes."""

    def minimize(self) -> ShrinkResult:
        """Shrink the test, or raise `NotReproduced` if it no longer fails."""
        source = decode_source(Path(self._location.file).read_bytes())
        if self._case.age is not None and (result := self._shrink_aged_failure(source, self._case.age)):
            return result
        try:
            if not count_faults(self._case.blocks):
                return self._shrink_source(source)
            rewriter = NemesisRewriter(source, self._function_name)
        except CannotRewrite as error:
            return ShrinkResult(schedules=self._shrink_schedules(), why_no_test=str(error))
        return self._shrink_nemesis_test(rewriter)

    def _shrink_nemesis_test(self, rewriter: NemesisRewriter) -> ShrinkResult:
        # Write a test before the first run, so that even the smallest budget produces one.
        self._save_script(rewriter, self._scripts(rewriter).script_for(self._sequential_forms()[0]))
        if self._oracle.signature is None:  # Bundles of early releases do not record it.
            self._reproduce_original()
        if result := self._try_direct_calls(rewriter, self._sequential_forms()):
            return result
        if self._oracle.is_out_of_time and not self._oracle.rate.failed:
            return self._result(self._case.blocks)
        if cause := self._oracle.why_inconclusive():
            raise self._not_reproduced(cause)

        # Some faults do not work as sequential calls. For example, a request to a paused node blocks, so the
        # call that resumes the node is never reached. Such a fault may be irrelevant, so remove faults first.
        schedules = self._shrink_schedules()
        if result := self._try_direct_calls(rewriter, schedules[:1]):
            return result
        if not self._oracle.rate.failed:
            return self._result(self._case.blocks)

        # The failure depends on exact timing, so the generated test keeps its nemesis.
        source = self._render_file(rewriter.with_schedule(SCHEDULE_VARIABLE), rewriter.module, schedules[0])
        self._write(source)
        summary = f"{count_faults(schedules)} of {count_faults(self._case.blocks)} faults"
        return ShrinkResult(schedules=schedules, tests=(GeneratedTest(source, summary),))

    def _shrink_aged_failure(self, source: str, age: ClusterAge) -> ShrinkResult | None:
        """Shrink a failure of a reused cluster. Most such failures do not need its age, and are just rare."""
        if count_faults(self._case.blocks) and self._oracle.signature is not None:
            with suppress(CannotRewrite):
                rewriter = NemesisRewriter(source, self._function_name)
                if result := self._try_direct_calls(rewriter, self._sequential_forms(), attempts=1):
                    return result
        return self._shrink_age(age)

    def _shrink_age(self, age: ClusterAge) -> ShrinkResult | None:
        """Shrink a failure that needs a reused or accelerated cluster. Return None if it needs neither."""
        self._log("running the test on a new cluster")
        has_faults = count_faults(self._case.blocks + self._case.applied) > 0
        if has_faults and self._oracle.most_reliable(self._unshrunk_forms()):
            return None
        self._log(f"running the test on a new cluster {age}")
        request = replace(self._original_request, age=age)
        if failing := self._reproduce(self._unshrunk_forms(age)):
            request = self._oracle.shrink(failing.request, smaller_aged_runs)
        why_no_test = f"it was only reproduced {request.age or 'with this schedule'}"
        return ShrinkResult(schedules=request.schedules or (), why_no_test=why_no_test, age=request.age)

    def _shrink_schedules(self) -> Schedules:
        """Return the smallest schedules under which the unmodified test fails."""
        smaller = partial(with_fewer_faults, client_seed=self._case.client_seed)
        return self._oracle.shrink(self._reproduce_original(), smaller)

    def _shrink_source(self, module_source: str) -> ShrinkResult:
        """Shrink a test that already injects its faults with direct calls."""
        module = ast.parse(module_source)
        original = to_source(stripped_copy(find_function(module, self._function_name)))

        def save(source: str) -> None:
            function = find_function(ast.parse(source), self._function_name)
            summary = f"{_count_body_lines(source)} of {_count_body_lines(original)} lines"
            self._save(function, module, RunRequest(source=source), summary)

        def smaller(source: str) -> Iterator[Candidate[str]]:
            return map(self._source_candidate, smaller_sources(source, self._failed_statement))

        save(original)
        self._log("running the test again")
        if self._reproduce([self._source_candidate(original)]):
            save(original)  # The docstring can now quote the error.
            self._oracle.shrink(original, smaller, on_step=save)
        self._log_if_out_of_time()
        return self._result(())

    def _try_direct_calls(
        self, rewriter: NemesisRewriter, forms: Sequence[Schedule], attempts: int = ATTEMPTS_PER_WORKER
    ) -> ShrinkResult | None:
        """Rewrite the forms of a schedule as direct calls and shrink those. Return None if none fails."""
        self._log("running the test with direct fault calls")
        scripts = self._scripts(rewriter)
        script = scripts.find_failing(forms, attempts)
        if script is None:
            return None
        self._log_failure_rate()
        save = partial(self._save_script, rewriter)
        save(script)
        smallest = scripts.shrink(script, on_step=save)
        self._log_if_out_of_time()
        faults = tuple(smallest.faults[index] for index in dict.fromkeys(smallest.events))
        return self._result((replace(self._case.blocks[0], faults=faults),))

    def _scripts(self, rewriter: NemesisRewriter) -> ScriptShrinker:
        return ScriptShrinker(self._case, rewriter, self._oracle, self._log)

    def _forms(self) -> list[Schedules]:
        """Return the bundle's schedules in terms of roles, and then as they were recorded if that differs."""
        blocks = self._case.blocks
        with_roles = tuple(
            role_form(block, self._case.starts_of(index)) for index, block in enumerate(blocks)
        )
        return list(dict.fromkeys([with_roles, blocks]))

    def _sequential_forms(self) -> list[Schedule]:
        """Return the forms of the first block, with the times at which its faults really began."""
        return [with_actual_times(blocks[0], self._case.starts_of(0)) for blocks in self._forms()]

    def _unshrunk_forms(self, age: ClusterAge | None = None) -> list[Candidate[Schedules]]:
        """Return candidates that run the test's own source code."""
        control = RunRequest(fault_free=True)
        requests = {
            blocks: replace(self._original_request, schedules=blocks, age=age) for blocks in self._forms()
        }
        return [Candidate(variant=blocks, request=requests[blocks], control=control) for blocks in requests]

    def _source_candidate(self, source: str) -> Candidate[str]:
        control = RunRequest(source=remove_faults(source, self._failed_statement))
        return Candidate(variant=source, request=RunRequest(source=source), control=control)

    @property
    def _failed_statement(self) -> str:
        return self._oracle.signature.statement if self._oracle.signature else ""

    @property
    def _original_request(self) -> RunRequest:
        return RunRequest(schedules=self._case.blocks, client_seed=self._case.client_seed)

    def _reproduce_original(self) -> Schedules:
        """Return the form of the bundle's schedules under which the test fails most often."""
        self._log("running the test again under the same faults")
        failing = self._reproduce(self._unshrunk_forms())
        return self._case.blocks if failing is None else failing.variant

    def _reproduce[Variant](self, candidates: Sequence[Candidate[Variant]]) -> Candidate[Variant] | None:
        """Return the candidate that fails most often, or None if the time ran out. Raise if none fails."""
        if (failing := self._oracle.most_reliable(candidates)) is not None:
            self._log_failure_rate()
            return failing
        if self._oracle.is_out_of_time:
            return None
        runs = self._oracle.runs
        other_failures = [run for run in runs if run.outcome is RunOutcome.FAILED]
        cause = f"no failure in {len(runs)} runs"
        if other_failures:
            cause = f"it only failed in another way, with {other_failures[-1].reason}"
        raise self._not_reproduced(self._oracle.why_inconclusive() or cause)

    def _not_reproduced(self, cause: str) -> NotReproduced:
        return NotReproduced(f"{self._case.test} did not fail again under the same faults: {cause}")

    def _log_failure_rate(self) -> None:
        assert self._oracle.signature is not None
        self._log(f"it fails in {self._oracle.rate}: {self._oracle.signature.key}")

    def _log_if_out_of_time(self) -> None:
        if self._oracle.is_out_of_time:
            self._log("stopped shrinking because the time budget is used up")

    def _result(self, schedules: Schedules) -> ShrinkResult:
        return ShrinkResult(schedules=schedules, tests=tuple(self._tests_by_function.values()))

    def _save_script(self, rewriter: NemesisRewriter, script: FaultScript) -> None:
        summary = f"{len(set(script.events))} of {len(self._case.blocks[0].faults)} faults"
        request = self._scripts(rewriter).request_for(script)
        self._save(rewriter.rewrite(script), rewriter.module, request, summary)

    def _save(self, function: ast.FunctionDef, module: ast.Module, request: RunRequest, summary: str) -> None:
        self._error_message = self._oracle.last_error_message(request) or self._error_message
        test = GeneratedTest(self._render_file(function, module), summary)
        self._tests_by_function[to_source(function)] = test
        self._write(test.source)

    def _render_file(
        self, function: ast.FunctionDef, module: ast.Module, schedule: Schedule | None = None
    ) -> str:
        """Return the source of a test file, which defines `schedule` as a constant if one is given."""
        function_source = to_source(function)
        docstring = render_docstring(self._description(), function_source, self._case.time_scale)
        defined = [] if schedule is None else [SCHEDULE_VARIABLE]
        header = [docstring, render_imports(function, module, self._location.module, defined)]
        if schedule is not None:
            header += ["from cutheal import Schedule", f"{SCHEDULE_VARIABLE} = {render_schedule(schedule)}"]
        return "\n\n".join(filter(None, header)) + f"\n\n\n{function_source}\n"

    def _description(self) -> str:
        origin = f"Minimized from {Path(self._location.file).name}::{self._function_name}"
        if self._error_message:
            return f"{origin}. It fails with {self._error_message}"
        if self._oracle.signature is not None:
            return f"{origin}. It fails with {self._oracle.signature.error_type}"
        return origin


def _count_body_lines(function_source: str) -> int:
    return function_source.count("\n")
