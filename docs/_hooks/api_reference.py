"""A MkDocs hook that adds the docstrings of all public names to the API page.

The page itself is a set of tables, so that it also reads well on GitHub. For the site, this hook links each
name in a table's first column to its documentation, and appends that documentation to the section.
"""

import ast
import json
import re
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import cutheal
from cutheal import systems

if TYPE_CHECKING:  # The tests load this file without MkDocs.
    from mkdocs.structure.pages import Page

DOCS = Path(__file__).parents[1]
API_PAGE = "reference/api.md"
FIRST_CELL = re.compile(r"^\| `[^|]*\|", re.MULTILINE)
NAME = re.compile(r"`(\w+)`")
LAZY_PREFIX = re.compile(r'<span class="n">lazy_types</span><span class="o">\.</span>')

PARTLY_PUBLIC = ("Cluster", "Node", "Host")
"""Classes that also have members for cutheal's own use. Only those that the manual mentions are shown."""

HIDDEN = {"Nodecore": ("variant",)}
"""The few members of other exported classes that only cutheal calls."""

SYSTEMS_HEADING = "## Ready-made systems"
"""The names in this section are those of `cutheal.systems`, which has a `Nodecore` of its own."""


class Returned(NamedTuple):
    """A class that a public call returns, and that a test never creates. Without `members`, all are shown."""

    module: str
    members: tuple[str, ...] | None = None


_CLUSTER = "cutheal.harness.cluster"
_DISKS = "cutheal.harness.machine.disks.disk_control"
_MATRIX = "cutheal.harness.network.proxies.verification.matrix"
_FAULT_MEMBERS = ("heal", "active_since", "ended")
_DISK_MEMBERS = ("full", "slow", "fail", "flip_bits", "restore_bits", "truncate", "sync", "counts")

RETURNED = {
    "AcknowledgedResult": Returned("cutheal.harness.checkers.acknowledged"),
    "Address": Returned("cutheal.harness.programs.node_plan"),
    "Cell": Returned(_MATRIX),
    "CheckedInstance": Returned("cutheal.harness.nodecore_program.checked_instance"),
    "CheckedWorkload": Returned(f"{_CLUSTER}.checks.checked_workload", ("acknowledged", "stop", "history")),
    "ClockFault": Returned("cutheal.harness.faults.active", _FAULT_MEMBERS),
    "ClusterReport": Returned(f"{_CLUSTER}.snapshot", ("endpoints", "text", "summary")),
    "Conclusion": Returned("cutheal.harness.checkers.verdict"),
    "DiskCounts": Returned(_DISKS),
    "DiskFault": Returned(_DISKS, ("calls", *_FAULT_MEMBERS)),
    "EndpointReport": Returned(f"{_CLUSTER}.snapshot", ("restarts", "versions", "ended_by_itself", "state")),
    "Exit": Returned("cutheal.harness.machine.processes.launch_spec"),
    "HttpReply": Returned("cutheal.harness.http.pool"),
    "Installation": Returned("cutheal.systems.software", ("server", "version", "release")),
    "LinearizabilityResult": Returned("cutheal.harness.checkers.linearizable"),
    "LostPower": Returned(_DISKS),
    "Matrix": Returned(_MATRIX, ("reading",)),
    "Nemesis": Returned(f"{_CLUSTER}.nemesis.nemesis", ("is_active", "rounds")),
    "NemesisFactory": Returned(f"{_CLUSTER}.nemesis.factory", ("__call__", "done")),
    "NodeDisk": Returned(f"{_CLUSTER}.nodes.disk", _DISK_MEMBERS),
    "Process": Returned("cutheal.harness.machine.processes.process", ("restarts", "signal", "kill", "wait")),
    "RaftView": Returned("cutheal.harness.nodecore_program.raft"),
    "Reading": Returned(_MATRIX, ("code",)),
    "Recording": Returned(f"{_CLUSTER}.checks.recording", ("writer", "history")),
    "RunningLoad": Returned(
        "cutheal.harness.load.running_load", ("done", "failed", "wait_done", "wait_failed", "go_on")
    ),
    "Sight": Returned("cutheal.harness.nodecore_program.agent"),
    "Start": Returned("cutheal.harness.programs.protocol"),
    "TriggeredFault": Returned(
        f"{_CLUSTER}.triggers.triggered_fault", ("node", "has_started", "wait", "heal")
    ),
    "View": Returned(
        "cutheal.harness.programs.protocol", ("ready", "sees", "knows", "digest", "pending", "data", "lines")
    ),
}
"""These have an entry although they are not exported."""


def on_page_markdown(markdown: str, *, page: Page, **_: object) -> str:
    """Expand the API page, and leave all other pages as they are."""
    if page.file.src_uri != API_PAGE:
        return markdown
    paths = _exported_paths() | {name: f"{entry.module}.{name}" for name, entry in RETURNED.items()}
    sections = re.split(r"^(?=## )", markdown, flags=re.MULTILINE)
    return "\n".join(
        _expand(section, paths | _system_paths() if section.startswith(SYSTEMS_HEADING) else paths)
        for section in sections
    )


def on_page_content(html: str, **_: object) -> str:
    """Remove from each signature the module that imports a type lazily."""
    return LAZY_PREFIX.sub("", html)


def shown_members(name: str) -> list[str] | None:
    """Return the members that the entry of an exported or returned class shows, or None for all."""
    if name in PARTLY_PUBLIC:
        return _documented_members(name)
    if name in HIDDEN:
        public = (member for member in dir(getattr(cutheal, name)) if not member.startswith("_"))
        return [member for member in public if member not in HIDDEN[name]]
    members = RETURNED[name].members if name in RETURNED else None
    return None if members is None else list(members)


def _system_paths() -> dict[str, str]:
    return {name: f"{systems.__name__}.{name}" for name in systems.__all__}


def _exported_paths() -> dict[str, str]:
    """Map each exported name to its dotted path."""
    stub = ast.parse(Path(cutheal.__file__).with_suffix(".pyi").read_text())
    imports = [node for node in stub.body if isinstance(node, ast.ImportFrom)]
    return {alias.name: f"cutheal.{node.module}.{alias.name}" for node in imports for alias in node.names}


def _expand(section: str, paths: dict[str, str]) -> str:
    names = [name for cell in FIRST_CELL.findall(section) for name in NAME.findall(cell) if name in paths]

    def link(name: re.Match[str]) -> str:
        return f"[{name[0]}][{paths[name[1]]}]" if name[1] in paths else name[0]

    table = FIRST_CELL.sub(lambda cell: NAME.sub(link, cell[0]), section)
    return "\n".join([table, *(_directive(name, paths[name]) for name in names)])


def _directive(name: str, path: str) -> str:
    options: dict[str, object] = {}
    if path == _system_paths().get(name):  # Each would repeat the methods of `DistributedSystem`.
        members = ["installation", "prepare"] if name == "ReadyMade" else []
        options = {"members": members, "inherited_members": False, "show_bases": False}
    elif (shown := shown_members(name)) is not None:
        options["members"] = shown
    if name in (*PARTLY_PUBLIC, *RETURNED, "ReplicationResult"):  # A test never creates these.
        options |= {"merge_init_into_class": False, "show_bases": False}
    return f"::: {path}\n    options: {json.dumps(options)}\n"


def _documented_members(class_name: str) -> list[str]:
    """Return the members that the manual calls on an object, or lists in the pytest reference."""
    manual = "".join(page.read_text() for page in DOCS.rglob("*.md"))
    called = re.findall(r"\b(?:cluster|node|host|client)\.(\w+)", manual)
    listed = re.findall(r"`(\w+)[`(]", (DOCS / "reference" / "pytest.md").read_text())
    return [member for member in dir(getattr(cutheal, class_name)) if member in {*called, *listed}]
