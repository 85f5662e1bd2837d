"""What docs/reference/queues.md says is certain about five queues. Each claim has to hold in a single drill.

Any event can hit the fetch of a job by chance, so no test asserts that every job is done exactly once.
`tests.measurements.queue_outcomes` counts how often that is so.
"""

import pytest

from tests.systems.queue_drills import (
    DROPS_THE_RUNNING_JOB,
    EVENTS,
    STUCK_BY_DEFAULT,
    WORKERS,
    WORKERS_MAY_CRASH,
    drill_queue,
)

pytestmark = [pytest.mark.slow, WORKERS_MAY_CRASH]

LONG_JOB_REAL_S = 1.0
"""Even on a busy machine, the event falls into such a job, and not into the fetch of the next one."""


@pytest.mark.parametrize(("queue", "event"), STUCK_BY_DEFAULT)
def test_a_queue_gets_stuck_with_its_defaults(cluster_factory, tmp_path, queue, event):
    assert drill_queue(cluster_factory, queue, "defaults", event, tmp_path / "done") == {"stuck"}


@pytest.mark.parametrize("queue", WORKERS)
@pytest.mark.parametrize("event", EVENTS)
def test_a_queue_recovers_with_the_fixes(cluster_factory, tmp_path, queue, event):
    assert "stuck" not in drill_queue(cluster_factory, queue, "fixed", event, tmp_path / "done")


@pytest.mark.parametrize(("queue", "settings", "event"), DROPS_THE_RUNNING_JOB)
def test_a_worker_drops_its_running_job(cluster_factory, tmp_path, queue, settings, event):
    assert "undone" in drill_queue(
        cluster_factory, queue, settings, event, tmp_path / "done", LONG_JOB_REAL_S
    )
