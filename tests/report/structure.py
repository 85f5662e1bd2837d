"""Reduces reports and verdicts to the parts that do not depend on wording."""

import json
import re
from collections.abc import Sequence
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

from cutheal.harness import cli

MODELS = ("register", "map", "acknowledged", "sessions", "staleness", "deletes", "availability")

_NAME_OR_NUMBER = re.compile(r"[A-Za-z]*\d+(?:[.:]\d+)*")


def structure_of(document: dict[str, Any]) -> Any:
    """Return the rows and times of a report, and the nodes and numbers that its headline mentions."""
    structure = {
        "headline": _NAME_OR_NUMBER.findall(document["headline"]),
        "failed": document["failed"],
        "by_checker": document["isOfChecker"],
        "nodes": [[node["name"], node["states"]] for node in document["nodes"]],
        "faults": [[begin, end, *network[:3]] for begin, end, _, _, *network in document["faults"]],
        "events": [time_ms for time_ms, _ in document["moments"]],
        "operations": len(document["operations"]),
        "log_lines": len(document["logs"]),
        "findings": [
            {
                "events": [time_ms for time_ms, _ in finding["moments"]],
                **{field: finding[field] for field in ("culprit", "gone", "operations", "order")},
            }
            for finding in document["findings"]
        ],
    }
    return json.loads(json.dumps(structure))  # Turns tuples into lists.


def verdicts_of(history: Path, models: Sequence[str] = MODELS) -> dict[str, Any]:
    """Return the exit code, the verdict and the measurements of `cutheal check` for each model."""
    verdicts = {}
    for model in models:
        with redirect_stdout(StringIO()) as output:
            exit_code = cli.main(["check", str(history), "--model", model, "--json"])
        result = json.loads(output.getvalue())
        measurements = list(result.get("figures", {}).values())
        verdicts[model] = [exit_code, result["verdict"], result.get("operations"), measurements]
    return verdicts
