"""`cutheal bench --compare`: compares a run with an earlier one."""

from collections.abc import Collection
from pathlib import Path
from typing import Annotated, Any, TypedDict

import msgspec

from cutheal.files.text_files import UnreadableFile, read_json_text
from cutheal.harness.cli.commands.bench.results import Document
from cutheal.harness.load.conditions import ConditionsDiffer

FEWEST_PAIRS = 3
STALL_MAX_MS = 300.0
"""After a longer stall, the results say more about the machine than about the code."""

_Positive = Annotated[float, msgspec.Meta(gt=0)]


class _EarlierCase(TypedDict):
    """The fields of a case that a comparison needs."""

    bench: str
    case: str
    unit: str
    measured: _Positive
    ratio: _Positive
    ratio_quartiles: tuple[float, float]
    pairs: int
    stall_ms: float


class _EarlierDocument(TypedDict):
    conditions: dict[str, Any]
    cases: list[_EarlierCase]


def read_earlier(path: Path, benches: Collection[str]) -> Document:
    """Read what `--json` printed. Raises ConditionsDiffer."""
    expected = "expected what `cutheal bench NAME --json` printed"
    try:
        earlier = msgspec.json.decode(read_json_text(path), type=_EarlierDocument)
    except UnreadableFile as error:
        raise ConditionsDiffer(f"--compare {error}; {expected}") from None
    except (ValueError, msgspec.DecodeError) as error:
        raise ConditionsDiffer(f"--compare {path}: {error}; {expected}") from None
    available = sorted({case["bench"] for case in earlier["cases"]})
    if set(available).isdisjoint(benches):
        raise ConditionsDiffer(
            f"--compare {path}: has {', '.join(available) or 'none'}, not {', '.join(benches)}"
        )
    return earlier


def compared(before: Document, now: Document) -> list[dict[str, Any]]:
    """Return one row for each case that both documents contain.

    `measured_times` and `ratio_times` are the new value divided by the earlier one. `verdict` is `same` if
    the interquartile ranges of the ratios overlap. After a stall, or with too few pairs, it gives that reason
    instead. Cases that have one name are paired in their order.
    """
    earlier = list(before["cases"])
    rows = []
    for new in now["cases"]:
        old = next((case for case in earlier if _identity(case) == _identity(new)), None)
        if old is None:
            continue
        earlier.remove(old)
        row = dict(zip(("bench", "case", "unit"), _identity(new), strict=True))
        for figure in ("measured", "ratio"):
            times = round(new[figure] / old[figure], 3)
            row |= {f"{figure}_before": old[figure], figure: new[figure], f"{figure}_times": times}
        rows.append(row | {"verdict": _verdict(old, new)})
    return rows


def _identity(case: Document) -> tuple[Any, ...]:
    return case["bench"], case["case"], case["unit"]


def _verdict(before: Document, now: Document) -> str:
    stall_ms = max(before["stall_ms"], now["stall_ms"])
    if stall_ms > STALL_MAX_MS:
        return f"none: stalled {stall_ms:.0f} ms"
    if min(before["pairs"], now["pairs"]) < FEWEST_PAIRS:
        return "none: too few pairs"
    (low_before, high_before), (low, high) = before["ratio_quartiles"], now["ratio_quartiles"]
    if low <= high_before and low_before <= high:
        return "same"
    return "better" if (low > high_before) == (now["better"] == "more") else "worse"
