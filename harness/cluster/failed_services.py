"""Finds the services that failed at start without stopping their cluster, because nothing depends on them."""

from collections.abc import Iterable

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.programs.container_status import ContainerReport
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt


def describe_failed_services(nodes: Iterable[Node]) -> str | None:
    """Return one line that names each failed service of a newly started cluster, or None if none failed."""
    failures = []
    for node in nodes:
        report = ContainerReport.read(node.plan.stage_path)
        if report.has_failed:
            last_line = "".join(f" (last log line: {line.strip()})" for line in node.log.last_lines(1))
            failures.append(f"{node.name}: {report.note}{excerpt(last_line, LINE_CHARS_MAX)}")
    return "; ".join(failures) or None
