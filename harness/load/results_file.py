"""The JSON file that `--cutheal-load-json` writes, and that `cutheal compare` and `cutheal report` read."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, TypedDict

import msgspec

from cutheal.files.text_files import UnreadableFile, read_json_text
from cutheal.harness.load.conditions import machine_conditions
from cutheal.harness.load.load_result import LoadResult
from cutheal.outcomes.errors import CuthealError
from cutheal.output.masking import masked_data

FORMAT = "cutheal load 1"
DOCUMENT_MAX_MIB = 256

_UNMASKED_FIELDS = ("test", "histograms_us")
"""A comparison pairs loads by their test, and an encoded histogram looks like a token."""

_Latencies = TypedDict("_Latencies", {"p50": float, "p90": float, "p99": float, "p99.9": float, "max": float})
COMPARED_LATENCIES = tuple(_Latencies.__annotations__)


class _Load(msgspec.Struct):
    """The fields of a load that a comparison needs. They are validated when a file is read."""

    test: str
    conditions: dict[str, Any]
    workers: list[str]
    latency_ms: _Latencies
    throughput_per_real_s: float
    failed: float
    unsent: float
    stall_worst_ms: float


class _ResultsFile(msgspec.Struct):
    conditions: dict[str, Any]
    loads: list[_Load]
    xdist_workers: int | None = None


class BadResultsFile(CuthealError):
    """A file cannot be read, or does not contain load results."""


def results_as_json(results: Sequence[LoadResult]) -> dict[str, Any]:
    """Return the content of the file, for results that were measured on this machine."""
    return {
        "format": FORMAT,
        "conditions": machine_conditions(),
        "loads": [result.as_json() for result in results],
    }


def write_results(path: Path, results: Sequence[LoadResult], xdist_workers: int | None = None) -> None:
    """Write the file, and create its directory if necessary. Without xdist, a run has 0 workers."""
    path.parent.mkdir(parents=True, exist_ok=True)
    content = results_as_json(results)
    content["xdist_workers"] = xdist_workers
    for load in content["loads"]:
        load.update(masked_data({name: load[name] for name in load.keys() - _UNMASKED_FIELDS}))
    path.write_text(json.dumps(content, indent=1) + "\n", encoding="utf-8")


def read_results(path: Path) -> Mapping[str, Any]:
    """Read and validate the file. Raises BadResultsFile."""
    try:
        content = json.loads(read_json_text(path, max_mib=DOCUMENT_MAX_MIB))
        if not isinstance(content, dict) or content.get("format") != FORMAT:
            raise BadResultsFile(
                f'{path}: expected "format": "{FORMAT}", as pytest --load-json FILE writes it'
            )
        msgspec.convert(content, _ResultsFile)
    except UnreadableFile as error:
        raise BadResultsFile(str(error)) from None
    except (ValueError, msgspec.DecodeError) as error:
        raise BadResultsFile(f"{path}: expected a file written by pytest --load-json FILE: {error}") from None
    return content
