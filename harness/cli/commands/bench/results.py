"""The JSON document of a benchmark run, from which all tables, charts and comparisons are made."""

import os
import platform
from collections.abc import Mapping, Sequence
from typing import Any

from cutheal.harness.cluster.session import Session
from cutheal.harness.load.conditions import machine_conditions
from cutheal.harness.network.proxies.backends import title

Document = Mapping[str, Any]
"""The JSON document of a run, or one of its cases as `BenchCase.as_json` returns it."""


def document(name: str, cases: Sequence[Document], conditions: Mapping[str, Any]) -> dict[str, Any]:
    """Return the JSON document of one or more benchmarks. Each case names its benchmark."""
    machine = {
        "cores": os.cpu_count(),
        "system": f"{platform.system()} {platform.release()}",
        "python": platform.python_version(),
        "load_1_min": round(os.getloadavg()[0], 2),
    }
    return {"bench": name, "machine": machine, "conditions": conditions, "cases": cases}


def conditions_of(session: Session) -> dict[str, str | int | float | None]:
    """Return what two runs must have in common to be compared."""
    server = session.link_server
    links = title(server.backend, server.version)
    return machine_conditions() | {"links": links, "time_scale": session.options.time_scale}
