"""The reference run: every selected test once, without faults, to learn the call sites."""

import threading
from collections import defaultdict
from collections.abc import Sequence
from itertools import zip_longest

from rich.console import Console

from cutheal.harness.sweep.errors import SweepInconclusive
from cutheal.harness.sweep.interception.records import ServerRecord
from cutheal.harness.sweep.planning.plan import Plan
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.workers.messages import Circumstance, CollectedTest, RunTest
from cutheal.harness.sweep.workers.progress import show_progress
from cutheal.harness.sweep.workers.worker_pool import WorkerPool
from cutheal.harness.sweep.workers.worker_process import Worker


def run_reference(pool: WorkerPool, plan: Plan, console: Console) -> None:
    """Start the workers, run all tests, and add what they sent to the plan.

    Raises:
        SweepInconclusive: pytest could not collect the tests, or selected none.

    """
    with show_progress(console, "workers", len(pool.workers), pool.activities) as advance:

        def start(worker: Worker) -> None:
            worker.start()
            advance(1)

        pool.on_each(start)
    tests = list(pool.workers[0].tests.values())
    if not tests:
        raise SweepInconclusive("pytest selected no tests")
    lock = threading.Lock()
    for test in tests:
        if test.uses_cutheal:
            plan.add(Run(test.node_id, outcome="uses cutheal"))
    usable = [test for test in tests if not test.uses_cutheal]
    with show_progress(console, "reference run", len(usable), pool.activities) as advance:

        def run_batch(worker: Worker, batch: list[CollectedTest]) -> None:
            for test, next_test in zip_longest(batch, batch[1:]):
                with pool.exclusively(test):
                    run, defers_hooks = _run_test(
                        worker, test.node_id, next_test.node_id if next_test else None, plan
                    )
                with lock:
                    plan.add(run, defers_commit_hooks=defers_hooks, expects_fault=test.has_fault_mark)
                advance(1)

        pool.share(_batches(usable, len(pool.workers)), run_batch)


def _run_test(worker: Worker, test: str, next_test: str | None, plan: Plan) -> tuple[Run, bool]:
    """Return a run, and whether its `on_commit` hooks were held back, which some tests rely on."""
    command = RunTest(test, next_test, defers_commit_hooks=plan.has_hanging_commit_hook)
    run = worker.run(command)
    if (
        not (run.has_failed and Circumstance.HIDDEN_TRANSACTION in run.circumstances)
        or command.defers_commit_hooks
    ):
        return run, command.defers_commit_hooks
    second_run = worker.run(RunTest(test, next_test, defers_commit_hooks=True))
    # A hook that waits for a missing broker would cost minutes in each test.
    plan.has_hanging_commit_hook |= run.outcome == "hung" and second_run.has_passed
    return second_run, True


def _batches(tests: list[CollectedTest], workers: int) -> list[list[CollectedTest]]:
    """One worker keeps pytest's order. Several take whole files, which share their module fixtures."""
    if workers == 1:
        return [tests]
    by_file = defaultdict(list)
    for test in tests:
        by_file[test.xdist_group or test.path].append(test)
    return list(by_file.values())


def explain_no_sites(plan: Plan, servers: Sequence[ServerRecord]) -> str:
    """Say why the reference run found nothing to try."""
    reasons = []
    if plan.excluded and not plan.commands:
        example = plan.excluded[0]
        error = f" ({': '.join(filter(None, [example.failure, example.message]))})" if example.failure else ""
        reasons.append(f"no usable test passed; for example, {example.test} {example.reason}{error}")
    elif not plan.commands:
        reasons.append("all tests were skipped")
    elif plan.requests_of_unusable_tests:
        reasons.append("the tests that send requests are skipped, or fail without a fault")
    elif blind := [test for test in plan.excluded if test.test in plan.commands]:
        reasons.append(f"{blind[0].test} {blind[0].reason}")
    reasons += [
        *(f"cutheal cannot hook a library: {hook}" for hook in sorted(plan.missing_hooks)),
        *describe_bypassed(servers),
    ]
    if plan.requests_of_tests:
        reasons.append(
            "the test files send their requests themselves, and only code outside of them gets faults"
        )
    elif plan.requests_outside_body and not reasons:
        reasons.append("all requests were sent during setup or teardown, which get no faults")
    if not reasons and servers:
        reasons.append("the tests opened connections, but sent no requests on them")
    elif not reasons:
        reasons.append(
            "the tests opened no TCP or Unix socket connection, used SQLite through neither Django nor "
            "SQLAlchemy, and made no mocked HTTP request that a sweep can see"
        )
    return "found no call site to inject a fault at: " + "; ".join(reasons)


def describe_bypassed(servers: Sequence[ServerRecord]) -> list[str]:
    """Say which servers can get no faults, and why."""
    return list(
        dict.fromkeys(
            f"connections to {server.address} were not intercepted, because {server.bypass_reason}"
            for server in servers
            if server.bypassed_connections and not server.proxied_connections
        )
    )
