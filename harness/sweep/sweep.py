"""Runs a whole sweep: the reference run, and then the faults."""

import threading
import uuid
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from rich.console import Console

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.processes.run_directories import temporary_directory
from cutheal.harness.sweep.errors import SweepInconclusive
from cutheal.harness.sweep.experiments.fault_phase import FaultPhase
from cutheal.harness.sweep.interception.destinations import SYSTEM_SERVICE
from cutheal.harness.sweep.interception.records import ServerRecord
from cutheal.harness.sweep.output.terminal import print_line
from cutheal.harness.sweep.planning.plan import Plan, PlannedSite
from cutheal.harness.sweep.planning.reference import explain_no_sites, run_reference
from cutheal.harness.sweep.recording.call_sites import Project, server_of
from cutheal.harness.sweep.results import ServerTraffic, SweepResult
from cutheal.harness.sweep.settings import SweepSettings
from cutheal.harness.sweep.workers.worker_pool import WorkerPool
from cutheal.harness.sweep.workers.worker_process import Worker, WorkerSettings


def run_sweep(settings: SweepSettings, console: Console) -> SweepResult:
    """Run a sweep. After Ctrl-C, the result has what was found so far.

    Raises:
        InterceptionUnavailable: This machine cannot intercept connections.
        SweepInconclusive: There is nothing to inject a fault into.

    """
    started_at = monotonic()
    project = Project(settings.root)
    with _start_pool(settings, project, console) as pool:
        plan = Plan(project, settings.exemptions, settings.only)
        run_reference(pool, plan, console)
        reference_real_s = monotonic() - started_at
        servers = [server for worker in pool.workers for server in worker.interceptor.servers()]
        sites = _select_sites(plan, servers, settings.only)
        console.print(_safety_notice(sites))
        faults = FaultPhase(settings, project, pool, plan, sites)
        is_interrupted = False
        try:
            faults.run(console)
        except KeyboardInterrupt:
            is_interrupted = True
    return SweepResult(
        root=str(settings.root),
        is_deep=settings.is_deep,
        is_interrupted=is_interrupted,
        tests=plan.tests,
        usable_tests=len(plan.commands),
        passed_tests=frozenset(plan.commands) - {excluded.test for excluded in plan.excluded},
        excluded_tests=tuple(plan.excluded),
        servers=_traffic(plan, sites, servers),
        sites=faults.coverage.sites(),
        operations=faults.coverage.operations(),
        writes=faults.coverage.writes(),
        groups=faults.findings.groups(),
        notes=faults.findings.notes(),
        lacks_transactions=len(faults.findings.routes_without_transaction()) > 1
        and not plan.has_view_transaction,
        missing_hooks=tuple(sorted(plan.missing_hooks)),
        advice=tuple(sorted(faults.advice, key=lambda advice: (advice.kind, advice.site.server))),
        unconfirmed=faults.findings.unconfirmed(),
        untried_clients=faults.untried_clients(),
        fault_runs=sum(history.fault_runs for history in faults.histories.values()),
        control_runs=sum(history.control_runs for history in faults.histories.values()),
        reference_real_s=reference_real_s,
        duration_real_s=monotonic() - started_at,
    )


@contextmanager
def _start_pool(settings: SweepSettings, project: Project, console: Console) -> Iterator[WorkerPool]:
    stopping = threading.Event()
    with ExitStack() as stack:
        worker_settings = [settings.worker]
        if settings.workers:
            worker_settings = _like_xdist(settings, stack.enter_context(temporary_directory("sweep-tests")))
        workers = [stack.enter_context(Worker(item, project, stopping)) for item in worker_settings]
        pool = WorkerPool(workers, stopping, settings.distribution)
        stack.callback(pool.on_each, Worker.stop)
        try:
            yield pool
        finally:
            for activity in pool.activities():
                print_line(
                    console, f"stopping {activity.name} after {monotonic() - activity.started_at:,.0f} s"
                )


def _like_xdist(settings: SweepSettings, directory: Path) -> list[WorkerSettings]:
    """Fixtures that run once share files through the parent of their temporary directories."""
    run_id = uuid.uuid4().hex
    parent = (
        settings.temporary_directory / f"sweep-{run_id[:8]}" if settings.temporary_directory else directory
    )
    return [
        replace(
            settings.worker,
            xdist_input={"workerid": f"gw{number}", "workercount": settings.workers, "testrunuid": run_id},
            temporary_directory=str(parent / f"popen-gw{number}"),
        )
        for number in range(settings.workers)
    ]


def _select_sites(plan: Plan, servers: Sequence[ServerRecord], only: Sequence[str]) -> list[PlannedSite]:
    if sites := plan.sites():
        return sites
    if not plan.unselected_sites:
        raise SweepInconclusive(explain_no_sites(plan, servers))
    options = " ".join(f"--cutheal-sweep-only={text}" for text in only)
    raise SweepInconclusive(f"{options} matches none of the {len(plan.unselected_sites):,} call sites")


def _safety_notice(sites: Sequence[PlannedSite]) -> str:
    servers = list(dict.fromkeys(map(str, sorted({planned.site.server for planned in sites}))))
    listed = ", ".join(servers[:4]) + (f" and {len(servers) - 4} more" if len(servers) > 4 else "")
    return (
        f"Injecting faults into requests to {listed}.\n"
        "Interrupted tests can leave data behind, and faults can repeat writes. Press Ctrl-C to stop."
    )


def _traffic(
    plan: Plan, sites: Sequence[PlannedSite], servers: Sequence[ServerRecord]
) -> tuple[ServerTraffic, ...]:
    site_counts = Counter(planned.site.server for planned in sites)
    faulted = [
        ServerTraffic(server, count, site_counts[server]) for server, count in plan.traffic.most_common()
    ]
    reasons = {
        server_of(server.protocol, server.address): server.bypass_reason
        for server in servers
        if server.bypassed_connections and not server.proxied_connections
    }
    bypassed = [
        ServerTraffic(server, 0, 0, is_faulted=False, bypass_reason=reason, is_gap=reason != SYSTEM_SERVICE)
        for server, reason in sorted(reasons.items())
    ]
    return (*faulted, *bypassed)
