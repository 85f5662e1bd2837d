"""Finds the smallest fault script under which a test fails reliably, as direct calls without a nemesis.

The steps are: find a script that fails, preferring roles to node names; repeat its faults if it fails only
sometimes, because shrinking cannot tell a worse variant from bad luck; and then shrink it.
"""

import dataclasses
import math
from collections.abc import Callable, Iterator, Sequence

from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.search.fault_script import FaultScript, script_from_schedule
from cutheal.harness.search.nemesis_rewriter import NemesisRewriter
from cutheal.harness.search.replay_case import ReplayCase
from cutheal.harness.search.schedule_shrinker import on_fewer_nodes
from cutheal.harness.search.shrink_oracle import ACCEPTABLE_RATE, RELIABLE_RATE, Candidate, ShrinkOracle
from cutheal.harness.search.syntax_trees import to_source

MAX_LOOPS = 4
"""How many ways of repeating faults are tried. Each of those runs is long."""

MIN_LOOP_RATE = 0.5
"""A loop that fails this often can be made reliable with more iterations."""

TARGET_PASS_PROBABILITY = 0.05

MAX_LOOP_GROWTH = 3


class ScriptShrinker:
    """Searches among the scripts of one test.

    Args:
        case: The failure, as its bundle recorded it.
        rewriter: Turns a script into a test function.
        oracle: Decides whether a variant still fails.
        log: Receives a line about each stage.
    """

    def __init__(
        self, case: ReplayCase, rewriter: NemesisRewriter, oracle: ShrinkOracle, log: Callable[[str], object]
    ) -> None:
        self._case = case
        self._rewriter = rewriter
        self._oracle = oracle
        self._log = log
        self._can_repeat = rewriter.has_empty_body or rewriter.has_loop

    def script_for(self, schedule: Schedule) -> FaultScript:
        """Return the script that approximates a schedule."""
        rounds = self._case.rounds[0] if self._case.rounds else 0
        rewriter = self._rewriter
        script = script_from_schedule(schedule, rounds, rewriter.workload_size, has_loop=rewriter.has_loop)
        # The last group is the most complete one, because a node may join it by logging its first role.
        groups = [start.group for start in self._case.starts_of(0) if start.leader]
        return dataclasses.replace(script, group=groups[-1]) if groups else script

    def request_for(self, script: FaultScript) -> RunRequest:
        """Return the request that runs the test with a script."""
        return RunRequest(source=to_source(self._rewriter.rewrite(script)), node_count=script.node_count)

    def find_failing(self, schedules: Sequence[Schedule], attempts: int) -> FaultScript | None:
        """Return a script that fails, given the forms of one schedule in order of preference."""
        scripts = [self.script_for(schedule) for schedule in schedules]
        if not self._can_repeat:  # A body that runs only once may have to run during another phase.
            scripts += list(scripts[0].with_body_moved())
        candidates = [self._candidate(script) for script in scripts]
        failing = self._oracle.most_reliable(candidates, attempts=1)
        if failing is None or self._oracle.rate.fraction < RELIABLE_RATE:
            failing = self._find_loop(scripts[0]) or failing
        if failing is None and not self._oracle.always_fails_differently:
            failing = self._oracle.most_reliable(candidates, attempts=attempts - 1)
        return None if failing is None else failing.variant

    def shrink(self, script: FaultScript, on_step: Callable[[FaultScript], object]) -> FaultScript:
        """Return the smallest script that still fails. `on_step` receives each better one."""
        is_reliable = script.repetitions == 1 and self._oracle.rate.fraction >= RELIABLE_RATE
        if self._can_repeat and is_reliable and (single := self._with_one_fault(script)):
            script = single
            on_step(script)
        smallest = self._oracle.shrink(script, self._smaller, on_step)
        if smallest.repetitions > 1:
            on_step(self._with_enough_repetitions(smallest))
        elif self._oracle.rate.fraction < ACCEPTABLE_RATE and self._can_repeat:
            variants = list(
                smallest.with_other_start_times(has_clients=self._rewriter.clients_name is not None)
            )
            variants += smallest.amplified()
            candidates = [self._candidate(variant, ACCEPTABLE_RATE) for variant in variants]
            if (reliable := self._oracle.first_failing(candidates)) is not None:
                on_step(reliable.variant)
        return smallest

    def _with_one_fault(self, script: FaultScript) -> FaultScript | None:
        """Return a script with one of the faults, in a loop if the others only gave a race more chances."""
        singles = [single for single in script.single_faults() if single.events != script.events]
        has_loop = self._rewriter.has_loop
        candidates = [self._candidate(single.without_idle_time(has_loop=has_loop)) for single in singles]
        self._oracle.sample(candidates)
        failing = self._oracle.first_failing(candidates)
        if failing is None:
            pairs = zip(singles, candidates, strict=True)
            flaky = [single for single, candidate in pairs if self._oracle.has_failed(candidate)]
            failing = self._best_loop([single.as_loop_body(has_loop=has_loop) for single in flaky])
        return None if failing is None else failing.variant

    def _find_loop(self, script: FaultScript) -> Candidate[FaultScript] | None:
        """Give a race many chances in one run, with a loop around one of the faults or around all of them."""
        singles = script.single_faults()
        loop = self._best_loop([single.as_loop_body(has_loop=self._rewriter.has_loop) for single in singles])
        if loop is None and any(single.events != script.events for single in singles):
            return self._best_loop([script])
        return loop

    def _best_loop(self, bodies: Sequence[FaultScript]) -> Candidate[FaultScript] | None:
        oracle = self._oracle
        is_hopeless = oracle.is_out_of_time or oracle.always_fails_differently or oracle.why_inconclusive()
        within_s = oracle.affordable_run_real_s / (self._case.time_scale or 1.0)
        loops = [loop for body in bodies if (loop := body.repeated(within_s))][:MAX_LOOPS]
        if is_hopeless or not loops or not self._can_repeat:
            return None
        self._log("it does not fail every time; running the test with faults in a loop")
        return oracle.best_in_few_runs([self._candidate(loop, MIN_LOOP_RATE) for loop in loops])

    def _with_enough_repetitions(self, script: FaultScript) -> FaultScript:
        """Lengthen a loop until it should rarely pass, taking its iterations as independent chances."""
        rate = self._oracle.rate
        pass_probability = (rate.runs - rate.failed + 1) / (rate.runs + 2)  # Laplace's rule of succession
        needed_growth = math.log(TARGET_PASS_PROBABILITY) / math.log(pass_probability)
        growth = max(1.0, min(needed_growth, MAX_LOOP_GROWTH, self._oracle.affordable_growth))
        return dataclasses.replace(script, repetitions=round(growth * script.repetitions))

    def _smaller(self, script: FaultScript) -> Iterator[Candidate[FaultScript]]:
        variants = list(script.smaller(has_loop=self._rewriter.has_loop))
        if script.repetitions > 1:
            # Shorter waits would save no line, and a few runs cannot show that they fail less often.
            if self._oracle.rate.fraction >= RELIABLE_RATE:
                yield self._candidate(dataclasses.replace(script, repetitions=1), RELIABLE_RATE)
            for variant in variants:
                if set(variant.events) != set(script.events):
                    yield self._candidate(variant, ACCEPTABLE_RATE)
            return
        variants += on_fewer_nodes(script, self._case.blocks[0].nodes)
        for variant in variants:
            # A wait that is barely long enough here would be too short on the next machine, so a variant
            # that removes no fault has to fail reliably.
            has_same_faults = set(variant.events) == set(script.events)
            yield self._candidate(variant, RELIABLE_RATE if has_same_faults else 0.0)

    def _candidate(self, script: FaultScript, min_rate: float = 0.0) -> Candidate[FaultScript]:
        signature = self._oracle.signature
        return Candidate(
            variant=script,
            request=self.request_for(script),
            control=self.request_for(script.without_faults()),
            other_signatures=self._rewriter.equivalent_signatures(signature, script) if signature else set(),
            min_rate=min_rate,
        )
