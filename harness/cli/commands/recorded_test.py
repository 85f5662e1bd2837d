"""What `replay` and `minimize` do first: read the recorded test, and say which copy of it will run."""

from pathlib import Path

from cutheal.harness.cli.commands.output import print_diagnostic
from cutheal.harness.search.replay_case import SCHEDULE_FILE, ReplayCase
from cutheal.harness.search.replay_project import in_current_project, with_secrets


def prepare_to_run(recorded: ReplayCase, bundle: Path) -> ReplayCase:
    """Return the case as it will run, in the current project if that has the test. Raises InvalidBundle."""
    recorded = with_secrets(recorded, bundle / SCHEDULE_FILE if bundle.is_dir() else bundle)
    if case := in_current_project(recorded):
        print_diagnostic(f"running {case.test} in {case.directory}")
    elif Path(recorded.directory).is_dir():
        print_diagnostic(
            f"running {recorded.test} in the recorded directory {recorded.directory}, "
            f"because the current project has no {recorded.test.partition('::')[0]}"
        )
    return case or recorded
