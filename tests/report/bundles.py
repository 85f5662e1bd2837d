"""Builds synthetic bundles, and opens their reports in a browser."""

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from cutheal.harness.report.document import build_document
from cutheal.harness.report.page import write_page
from cutheal.harness.report.run_record import CodeExcerpt, NodeRecord, RunRecord, Span, write_record

if TYPE_CHECKING:
    from playwright.sync_api import Page

S = 1_000_000_000
BEGIN = 5 * S
UNTRUSTED = "</script><script>document.title = 'owned'</script><b>bold</b> \u202eabc"
"""Text that a browser must display and never interpret."""

Call = tuple[float, float | None, str, str]
"""The send time, the arrival time (None if lost), the source and the target."""


def write_bundle(
    directory: Path,
    *,
    nodes: Sequence[str] = ("s1", "s2", "s3"),
    groups: Mapping[str, str] | None = None,
    calls: Iterable[Call] = (),
    events: Iterable[dict[str, object]] = (),
    error: str = "",
    code: CodeExcerpt | None = None,
    faults: Sequence[Span] = (Span("isolate s1 (blackhole)", BEGIN + 2 * S, BEGIN + 3 * S),),
) -> Path:
    """Write and return the bundle of a test in which s2 was paused and s1 was isolated."""
    addresses = {name: f"127.0.0.1:{8000 + index}" for index, name in enumerate(nodes)}
    logs = {name: [f"{stamp(0, name)} event=loaded"] for name in nodes}
    for number, (sent, received, source, target) in enumerate(calls):
        fields = f"call_id={source}-{number} source={addresses[source]} target={addresses[target]} kind=Sync"
        logs[source].append(f"{stamp(sent, source)} event=call_sent {fields}")
        if received is not None:
            logs[target].append(f"{stamp(received, target)} event=call_received {fields}")
            logs[source].append(f"{stamp(received, source)} event=call_returned {fields} answer=Accepted")
        else:
            logs[source].append(f"{stamp(sent + 0.5, source)} event=call_failed {fields} failure=timeout")
    for name, lines in logs.items():
        (directory / f"{name}.log").write_text("\n".join(lines) + "\n")
    (directory / "history.jsonl").write_text("".join(f"{json.dumps(event)}\n" for event in events))
    states = {name: (Span("running", BEGIN),) for name in nodes}
    states["s2"] = (Span("running", BEGIN, BEGIN + S), Span("paused", BEGIN + S))
    record = RunRecord(
        test=f"test_a.py::test_cut[{UNTRUSTED}]",
        failed_ns=BEGIN + 9 * S,
        clock_ns=0,
        error=error,
        nodes=tuple(
            NodeRecord(name, addresses[name], states[name], group=(groups or {}).get(name, ""))
            for name in nodes
        ),
        code=code,
        faults=tuple(faults),
    )
    write_record(directory, record)
    return directory


def stamp(at_s: float, node: str) -> str:
    """Return the start of a line in nodecore's log."""
    return f"monotonic={BEGIN / S + at_s:.6f} level=debug node={node}"


def stale_read(clients: int = 1, rounds: int = 1) -> list[dict[str, object]]:
    """Return events in which each client writes several times and then reads its second-to-last value."""
    events: list[dict[str, object]] = []

    def add(client: int, kind: str, f: str, value: object) -> None:
        events.append(
            {"process": client, "type": kind, "f": f, "key": f"k{client}", "value": value, "node": "s1"}
            | {"index": len(events), "time_ns": BEGIN + len(events) * S // 2000}
        )

    for number in range(rounds):
        for client in range(clients):
            add(client, "invoke", "write", number)
            add(client, "ok", "write", number)
    for client in range(clients):
        add(client, "invoke", "read", None)
        add(client, "ok", "read", rounds - 2)
    return events


# ---- opening a report, and waiting for it to render ----


def opened(page: Page, directory: Path) -> None:
    page.goto(write_page(build_document(directory), directory).as_uri())
    page.wait_for_selector("#timeline[data-arrows]")


def drawn(page: Page, what: str, expected: int) -> None:
    page.wait_for_selector(f"#timeline[data-{what}='{expected}']")


def listed(page: Page, expected: int) -> None:
    page.wait_for_selector(f"#list[data-lines='{expected}']")


def button_places(page: Page, within: str) -> dict[str, list[float]]:
    """Return the rectangle of each visible button in some elements, in the coordinates of the document."""
    script = """(buttons) => Object.fromEntries(buttons.map((button) => {
      const { x, y, width, height } = button.getBoundingClientRect();
      return [button.id || button.dataset.kind, [x + scrollX, y + scrollY, width, height].map(Math.round)];
    }))"""
    return dict(page.locator(f":is({within}) button:visible").evaluate_all(script))
