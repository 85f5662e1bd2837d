"""Lays out the static SVG image of a timeline. Time runs to the right, and lanes are stacked downwards.

The size of the image is bounded whatever the size of the bundle: shapes that would cover the same pixel are
merged, and a footer names everything that is omitted.
"""

from collections.abc import Iterable, Iterator
from itertools import count
from typing import Any

from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.report.document import Document

# All lengths are in pixels. The lane heights match those of the HTML report.
WIDTH = 1200
HEADER_HEIGHT = 62
FOOTER_HEIGHT = 20
FAULT_HEIGHT = 20
NODE_HEIGHT = 46
NODE_BAR_HEIGHT = 16
CLIENT_HEIGHT = 17
GAP = 14
MIN_GUTTER = 100
MIN_BAR_WIDTH = 1.5
ARROW_CLEARANCE = 9
"""The distance between an arrow and the middle of a node's bar."""
MEAN_CHARACTER_WIDTH = 6.6
MEAN_BOLD_CHARACTER_WIDTH = 8.0

MAX_NAME_LENGTH = 30
"""This is generous, because the names of Compose services often differ only in their last character."""
MAX_TICKS = 10
MAX_CLIENTS = 40
MAX_ARROWS = 2_000

Shape = dict[str, Any]


class SvgLayout:
    """Computes the positions of all shapes for `page/picture.svg`."""

    def __init__(self, document: Document) -> None:
        self._document = document
        self._nodes = document["nodes"]
        longest_name = max((len(node["name"]) for node in self._nodes), default=0)
        name_width = round(MEAN_BOLD_CHARACTER_WIDTH * min(longest_name, MAX_NAME_LENGTH))
        self._gutter = max(MIN_GUTTER, GAP + name_width)
        self._end_ms = max(1.0, document["failed"] or 0, *self._all_times())
        self._fault_rows = _pack_rows((begin, self._or_end(end)) for begin, end, *_ in document["faults"])
        fault_row_count = max(self._fault_rows, default=-1) + 1
        self._nodes_top = HEADER_HEIGHT + GAP + FAULT_HEIGHT * fault_row_count
        self._clients_top = self._nodes_top + NODE_HEIGHT * len(self._nodes) + GAP

    def template_context(self) -> dict[str, Any]:
        """Return the variables of the template."""
        clients, arrows = self._document["lanes"], self._arrows()
        omitted = list(self._document["leftOut"])
        if len(clients) > MAX_CLIENTS:
            omitted.append(f"{len(clients) - MAX_CLIENTS} clients")
        if len(arrows) > MAX_ARROWS:
            omitted.append(f"{len(arrows) - MAX_ARROWS} messages")
        clients = clients[:MAX_CLIENTS]
        lanes_bottom = self._client_y(len(clients)) + GAP
        failed_ms = self._document["failed"]
        return {
            "story": self._document,
            "width": WIDTH,
            "height": lanes_bottom + (FOOTER_HEIGHT if omitted else 0),
            "lanes_end": lanes_bottom,
            "gutter": self._gutter,
            "name_max": MAX_NAME_LENGTH,
            "gap": GAP,
            "top": HEADER_HEIGHT,
            "ticks": [(self._x(tick_ms), f"{tick_ms / 1000:g} s") for tick_ms in self._ticks()],
            "names": [(node["name"], self._node_y(index)) for index, node in enumerate(self._nodes)],
            "clients": [(name, self._client_y(index)) for index, name in enumerate(clients)],
            "bars": [*self._fault_bars(), *self._node_bars(), *self._operation_bars(len(clients))],
            "arrows": arrows[-MAX_ARROWS:],
            "failed": None if failed_ms is None else self._x(failed_ms),
            "left_out": "; ".join(omitted),
        }

    def _all_times(self) -> Iterator[float]:
        document = self._document
        yield from (end or begin for begin, end, *_ in document["faults"])
        yield from (end or begin for *_, begin, end, _node, _error in document["operations"])
        yield from (arrived or sent for sent, arrived, *_ in document["messages"])
        yield from (begin for node in self._nodes for begin, _, _ in node["states"])

    def _or_end(self, time_ms: float | None) -> float:
        return self._end_ms if time_ms is None else time_ms

    def _x(self, time_ms: float) -> float:
        return round(self._gutter + time_ms / self._end_ms * (WIDTH - self._gutter - GAP), 1)

    def _node_y(self, index: int) -> int:
        """Return the middle of a node's lane."""
        return self._nodes_top + NODE_HEIGHT * index + NODE_HEIGHT // 2

    def _client_y(self, index: int) -> int:
        """Return the top of a client's lane."""
        return self._clients_top + CLIENT_HEIGHT * index

    def _ticks(self) -> list[float]:
        """Return the times of the grid lines, which are a round number of milliseconds apart."""
        round_steps = (factor * 10**exponent for exponent in count() for factor in (1, 2, 5))
        step = next(step for step in round_steps if self._end_ms / step <= MAX_TICKS)
        return [index * step for index in range(int(self._end_ms / step) + 1)]

    def _bar(
        self, kind: str, period: tuple[float, float | None], y: float, height: int, text: str = ""
    ) -> Shape:
        begin, end = period
        left = self._x(begin)
        width = round(max(MIN_BAR_WIDTH, self._x(self._or_end(end)) - left), 1)
        room = max(0, int((width - 8) / MEAN_CHARACTER_WIDTH))
        if len(text) > room:
            text = text[: room - 1] + "…" if room else ""
        return {"kind": kind, "x": left, "y": y, "width": width, "height": height, "text": text}

    def _fault_bars(self) -> Iterator[Shape]:
        for row, (begin, end, description, *_) in zip(
            self._fault_rows, self._document["faults"], strict=True
        ):
            y = HEADER_HEIGHT + FAULT_HEIGHT * row + 3
            yield self._bar("fault", (begin, end), y, FAULT_HEIGHT - 4, description)

    def _node_bars(self) -> Iterator[Shape]:
        for index, node in enumerate(self._nodes):
            y = self._node_y(index) - NODE_BAR_HEIGHT // 2
            yield self._bar("up", (0, None), y, NODE_BAR_HEIGHT)
            for begin, end, state in node["states"]:
                if state != ProcessState.RUNNING:
                    kind = "paused" if state == ProcessState.PAUSED else "down"
                    yield self._bar(kind, (begin, end), y, NODE_BAR_HEIGHT, state)

    def _operation_bars(self, lane_count: int) -> Iterator[Shape]:
        highlighted = {index for finding in self._document["findings"] for index in finding["operations"]}
        covered: set[tuple[object, ...]] = set()
        for index, (lane, *_, outcome, begin, end, _node, _error) in enumerate(self._document["operations"]):
            if lane >= lane_count:
                continue
            kind = f"{outcome} found" if index in highlighted else outcome
            bar = self._bar(kind, (begin, end), self._client_y(lane) + 2, CLIENT_HEIGHT - 4)
            pixels = (lane, kind, int(bar["x"]), int(bar["width"]))
            if pixels not in covered:
                covered.add(pixels)
                yield bar

    def _arrows(self) -> list[Shape]:
        y_of = {node["name"]: self._node_y(index) for index, node in enumerate(self._nodes)}
        arrows: dict[tuple[object, ...], Shape] = {}
        for sent, arrived, source, target, *_ in self._document["messages"]:
            clearance = ARROW_CLEARANCE if y_of[target] > y_of[source] else -ARROW_CLEARANCE
            x1, y1 = self._x(sent), y_of[source] + clearance
            if arrived is None:
                # A lost message stops just short of its target, so that it does not point at another node.
                kind, x2, y2 = "lost", x1 + 8, y_of[target] - 2 * clearance
            else:
                kind, x2, y2 = "message", self._x(arrived), y_of[target] - clearance
            arrows[source, target, int(x1), kind] = {"kind": kind, "x1": x1, "y1": y1, "x2": x2, "y2": y2}
        return list(arrows.values())


def _pack_rows(periods: Iterable[tuple[float, float]]) -> list[int]:
    """Assign each period to the first row in which it overlaps no other."""
    row_ends: list[float] = []
    rows = []
    for begin, end in periods:
        row = next((row for row, row_end in enumerate(row_ends) if row_end <= begin), len(row_ends))
        if row == len(row_ends):
            row_ends.append(end)
        else:
            row_ends[row] = end
        rows.append(row)
    return rows
