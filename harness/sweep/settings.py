"""The settings of a sweep."""

from dataclasses import dataclass, field
from pathlib import Path

from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.findings.descriptions import ReproduceCommand
from cutheal.harness.sweep.workers.worker_process import WorkerSettings


@dataclass(frozen=True, kw_only=True)
class SweepSettings:
    """What to sweep, and how.

    Attributes:
        root: pytest's root directory.
        workers: The value of `-n`. With 0, one worker runs and does not pose as an xdist worker.
        distribution: The value of `--dist`.
        budget_real_s: No call site is begun this long after the reference run.
        temporary_directory: The value of `--basetemp`.
        only: Selects the call sites whose description contains any of these texts.
        exemptions: The writes that the project has exempted.

    """

    root: Path
    worker: WorkerSettings
    reproduce: ReproduceCommand
    workers: int = 0
    distribution: str = "no"
    is_deep: bool = False
    budget_real_s: float = 600.0
    only: tuple[str, ...] = ()
    exemptions: Exemptions = field(default_factory=Exemptions)
    temporary_directory: Path | None = None
