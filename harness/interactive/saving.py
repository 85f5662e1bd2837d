"""The `save` command: writes an interactive session as a test, and checks that the test passes.

1. Trial runs find out which pauses between commands the test needs (see `pause_search`).
2. Values that differ between those runs, such as timestamps and IDs, become `ANY` in the assertions. If the
   cluster elects a leader, so do node names and terms, and the test names roles (see `role_variables`).
3. The finished file runs twice, and the user is told how many of the runs passed.

The command writes only new files, and only below the directory in which the cluster was started.
"""

import re
import tempfile
from collections.abc import Callable, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

from cutheal.harness.cluster.nemesis.run_request import UNMODIFIED
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.interactive.expected_responses import (
    ASSERTION_PREFIXES,
    asserted_part,
    is_success,
    without_election_results,
)
from cutheal.harness.interactive.generated_test import GeneratedTest
from cutheal.harness.interactive.node_requests import NodeResponse
from cutheal.harness.interactive.pause_search import PauseSearch
from cutheal.harness.interactive.recorded_session import ClusterSetup, ExecutedCommand
from cutheal.harness.search.pytest_runner import PytestRunner
from cutheal.harness.search.run_protocol import RunOutcome
from cutheal.outcomes.errors import CuthealError

VERIFICATION_RUNS = 2

_TEST_FILE_NAME = re.compile(r"test_\w+\.py")


class Save(ClusterCommand, frozen=True, kw_only=True, tag="save"):
    """Save the commands so far as a test, such as test_found.py, and run it."""

    file: str


class BadFile(CuthealError, ValueError):
    """The test cannot be saved, for example because the file already exists."""


class SaveResult(NamedTuple):
    """The outcome of a `save` command.

    Args:
        file_name: The name of the new file.
        passed_runs: How many of the verification runs passed.
        suspect_line: The assertion that most likely records the bug, or None if the test has no requests.
        failure: The message of the first run that failed, if any.

    """

    file_name: str
    passed_runs: int
    suspect_line: int | None
    failure: str | None

    def __str__(self) -> str:
        summary = f"{self.file_name}: passed {self.passed_runs} of {VERIFICATION_RUNS} runs"
        if self.failure:
            return f"{summary}: {self.failure}"
        if self.suspect_line is None:
            return summary
        return (
            f"{summary}. It asserts the current behavior; to make it a regression test, "
            f"correct the expected response that is wrong (probably on line {self.suspect_line})"
        )


def save_as_test(
    path: Path,
    project_directory: Path,
    setup: ClusterSetup,
    executed: Sequence[ExecutedCommand],
    on_progress: Callable[[str], None],
) -> SaveResult:
    """Write the session into a new test file, and run it.

    Args:
        path: The file, as the user gave it.
        project_directory: The directory in which the cluster was started, and in which pytest runs.
        setup: How the test gets its cluster.
        executed: All commands of the session.
        on_progress: Receives a description of each step as it begins.

    Raises:
        BadFile: There is nothing to save, or the file cannot be created.
        CannotRun: pytest cannot run the test.

    """
    if not executed:
        raise BadFile("there is nothing to save yet; inject a fault or send a request first")
    path = _create_test_file(project_directory / path, project_directory)
    executed = sorted(executed, key=lambda entry: entry.start_real_ms)
    program_module = _program_module(setup.program, path, project_directory) if setup.program else None
    test = GeneratedTest(path.stem, setup, executed, program_module)
    session_responses = [asserted_part(entry.response) for entry in executed if entry.response]
    if electorate := _electorate(executed):
        session_responses = [without_election_results(response, electorate) for response in session_responses]
    pytest_arguments = [f"{path}::{path.stem}"]

    on_progress("step 1 of 3, starting pytest")
    # The trial runs replace the test function, but pytest needs a file to collect it from.
    path.write_text(test.file_source([0.0] * len(executed), session_responses), encoding="utf-8")
    with (
        tempfile.TemporaryDirectory(prefix="cutheal-save-") as scratch_directory,
        # With a single worker, the runs get different timestamps, which can then be recognized as varying.
        PytestRunner(pytest_arguments, project_directory, workers=1, write_bundles=False) as runner,
    ):
        search = PauseSearch(test, runner, Path(scratch_directory), session_responses)
        search.on_trial = lambda number: on_progress(f"step 2 of 3, trial {number} to find the needed pauses")
        pauses_s = search.find_pauses(executed, setup.time_scale)
        if electorate:  # Two runs often elect the same node, which hides values such as its member ID.
            search.generalize_further(pauses_s)

    on_progress(f"step 3 of 3, running the finished test {VERIFICATION_RUNS} times")
    source = test.file_source(pauses_s, search.expected_responses)
    path.write_text(source, encoding="utf-8")
    with PytestRunner(
        pytest_arguments, project_directory, workers=VERIFICATION_RUNS, write_bundles=False
    ) as runner:
        runs = runner.run_all([UNMODIFIED] * VERIFICATION_RUNS)
        failed_runs = [run for run in runs if run.outcome is not RunOutcome.PASSED]
    return SaveResult(
        file_name=path.name,
        passed_runs=VERIFICATION_RUNS - len(failed_runs),
        suspect_line=_suspect_line(source, session_responses),
        failure=failed_runs[0].message if failed_runs else None,
    )


def _electorate(executed: Sequence[ExecutedCommand]) -> set[str]:
    """Return the nodes that were a leader or one of its followers at some time in the session."""
    leaders = {entry.roles.leader for entry in executed if entry.roles.leader}
    return leaders.union(*(entry.roles.followers for entry in executed))


def _suspect_line(source: str, responses: Sequence[NodeResponse]) -> int | None:
    """Return the line that asserts the last error response, or else the last assertion."""
    assertion_lines = [
        number
        for number, line in enumerate(source.splitlines(), start=1)
        if line.strip().startswith(ASSERTION_PREFIXES)
    ]
    error_lines = [
        number
        for number, response in zip(assertion_lines, responses, strict=True)
        if not is_success(response) and response.status != HTTPStatus.NOT_FOUND  # A 404 is often correct.
    ]
    return max(error_lines or assertion_lines, default=None)


def _create_test_file(path: Path, project_directory: Path) -> Path:
    """Create the file exclusively, so that no existing file is ever overwritten, and return its path."""
    if not _TEST_FILE_NAME.fullmatch(path.name):
        raise BadFile(f"expected a file name that pytest collects, such as test_found.py, got {path.name!r}")
    if not path.parent.resolve().is_relative_to(project_directory.resolve()):
        raise BadFile(f"expected a file below {project_directory}, got {path}")
    try:
        path.open("x").close()
    except FileExistsError:
        raise BadFile(f"{path.name} already exists; choose another name") from None
    except OSError as error:
        raise BadFile(f"cannot create {path}: {error.strerror}") from None
    return path


def _program_module(program: str, test_path: Path, project_directory: Path) -> str:
    """Return the name of the module from which the test imports its program."""
    module_or_file = program.rpartition(":")[0]
    if not module_or_file.endswith(".py"):
        return module_or_file
    program_file = (project_directory / module_or_file).resolve()
    test_directory = test_path.parent.resolve()
    # pytest puts the test's directory on `sys.path`, so a program below it is imported from there.
    is_beside_test = program_file.is_relative_to(test_directory)
    import_root = test_directory if is_beside_test else project_directory.resolve()
    return ".".join(program_file.relative_to(import_root).with_suffix("").parts)
