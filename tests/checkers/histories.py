"""Helpers for writing histories in a short notation, and a brute-force linearizability checker."""

import json
import re
from collections.abc import Iterable, Sequence
from itertools import combinations, permutations
from pathlib import Path
from tempfile import NamedTemporaryFile

import pytest

from cutheal.harness.checkers.history import BadHistory, History
from cutheal.harness.checkers.history.reader import read_history
from cutheal.harness.checkers.models import Model
from cutheal.harness.checkers.operation import Operation, Outcome, Value, frozen

NS = 1_000_000_000
OPERATION = re.compile(r"(\w+) (\w+)(?: (?!->)(.+?))?(?: -> (.+?))? (\d+)-(\d*|!)")


def read_lines(lines: Iterable[str]) -> History:
    """Read a history from these lines. The message of a BadHistory starts with the line number."""
    with NamedTemporaryFile("w", encoding="utf-8") as file:
        file.writelines(f"{line}\n" for line in lines)
        file.flush()
        try:
            return read_history(Path(file.name))
        except BadHistory as error:
            raise BadHistory(str(error).removeprefix(f"{file.name}, ")) from None


def parse_history(text: str, key: Value = "k") -> list[Operation]:
    """Parse "A write 1 0-3; B read -> 1 1-2", where the numbers are the seconds of invocation and
    completion. An operation without an end is indeterminate, and one that ends with `!` failed.
    """
    operations = []
    for call in filter(None, text.split("; ")):
        match = OPERATION.fullmatch(call)
        assert match, call
        process, f, value, result, invoked, returned = match.groups()
        ended = int(returned) if returned.isdigit() else None
        operations.append(
            Operation(
                process=process,
                f=f,
                key=key,
                value=_value(value),
                result=_value(result),
                outcome={"": Outcome.INFO, "!": Outcome.FAIL}.get(returned, Outcome.OK),
                invoked=int(invoked),
                returned=ended,
                invoked_ns=int(invoked) * NS,
                returned_ns=None if ended is None else ended * NS,
            )
        )
    return operations


def cases(text: str) -> pytest.MarkDecorator:
    """Parametrize a test by a table. Unindented lines name a checker, and the others are "verdict  history
    # test ID".
    """
    rows, checker = [], ""
    for line in text.strip().splitlines():
        if not line.startswith(" "):
            checker = line
            continue
        words, _, name = line.partition("#")
        verdict, _, history = words.strip().partition(" ")
        rows.append(pytest.param(checker, verdict, history.strip(), id=f"{checker}: {name.strip()}"))
    return pytest.mark.parametrize(("checker", "verdict", "history"), rows)


def _value(text: str | None) -> Value:
    try:
        return None if text is None else frozen(json.loads(text))
    except ValueError:
        return text


def is_linearizable_by_brute_force(part: Sequence[Operation], model: Model) -> bool:
    """Try every order of one key's operations, with every subset of the indeterminate ones."""
    known = [call for call in part if call.outcome is Outcome.OK]
    unknown = [call for call in part if call.outcome is Outcome.INFO]
    return any(
        any(_fits(order, model) for order in permutations([*known, *chosen]))
        for size in range(len(unknown) + 1)
        for chosen in combinations(unknown, size)
    )


def _fits(order: Iterable[Operation], model: Model) -> bool:
    state = model.begin
    taken: list[Operation] = []
    for call in order:
        if any(call.ended_before(earlier) for earlier in taken):
            return False
        fits, state = model.step(state, call)
        if not fits:
            return False
        taken.append(call)
    return True
