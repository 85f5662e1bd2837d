"""`CrashPoints`, the object that `cluster.crash_points()` returns."""

from collections.abc import Callable
from typing import NoReturn, Self

from cutheal.harness.cluster.crash_points.point import CrashPoint
from cutheal.harness.cluster.crash_points.run import CrashPointRun
from cutheal.harness.cluster.crash_points.selection import PointSelection
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.progress import Progress

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class CrashPoints:
    """Records the nodes' disks during its `with` block. A `for` loop then restarts them at each point.

    Example:
        with cluster.crash_points() as points:
            s1.api.post("/orders", "book")
        for point in points:
            cluster.wait_ready(within_s=30)
    """

    def __init__(self, run: CrashPointRun, on_progress: Callable[[str], None]) -> None:
        self.run = run
        """This is for cutheal itself."""
        self._progress = Progress("crash points", on_progress)

    def __enter__(self) -> Self:
        self.run.start_recording()
        return self

    def __exit__(self, _kind: object, raised: BaseException | None, *_: object) -> None:
        if raised is None:
            self.run.finish_recording()
        else:
            self.run.discard()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> CrashPoint:
        if point := self.run.next_point():
            self._progress.step = f"the loop, at {self.run.turns.describe_progress()}"
            self._progress.report_step()
            return point
        self.run.end_loop()
        self.run.wait_until_back()
        raise StopIteration

    def __length_hint__(self) -> NoReturn:
        # `list` and `sorted` call this. They would pass all points before the test has looked at any.
        raise RuntimeError("the nodes are at a crash point only during its turn; use `for point in points:`")


def crash_points_of(cluster: ClusterParts, selection: PointSelection, *, power_loss: bool) -> CrashPoints:
    """Implement `Cluster.crash_points`."""
    run = CrashPointRun(cluster, selection, power_loss=power_loss)
    return CrashPoints(run, cluster.nodes[0].state.on_progress)
