"""The JSON report. docs/reference/file-formats.md lists every field, and `results` defines most of them.

The report is a `SweepResult` without `passed_tests` and the `message` of excluded tests. It adds these
fields:

- `rating`: The worst of what has not been accepted: `violation` (exit code 1), `gap` (3), or `fact` (0).
- `new_findings`: The number of findings that have not been accepted.
- `is_new`, of a finding or a gap: Whether it is missing from the file of accepted findings.
- `gaps`: Each `Caveat` that is a gap. Several entries can have one `key`.
- `is_complete`: Whether nothing was left unchecked, not even as a fact or an accepted gap.
- `stale_accepted`: The keys of accepted findings and gaps that were no longer found.
- `unchecked_accepted`: The keys of those that this sweep could not check.

The `sweep_fault` mark spells the faults `lose_request`, `lose_reply` and `half_open` as `"reset"`,
`"lose_replies", reset=True` and `"lose_replies"`.
"""

import json
from typing import Any

import msgspec

from cutheal.harness.sweep.output.review import Review

FORMAT = "cutheal sweep 1"
"""Fields may be added within a version. Removing or redefining one needs a new version."""


def render_json(review: Review) -> str:
    """Return the whole result, with each finding marked as new or accepted."""
    document: dict[str, Any] = {
        "format": FORMAT,
        "rating": review.rating,
        "new_findings": len(review.new_findings),
    }
    document |= msgspec.to_builtins(review.result)
    del document["passed_tests"]
    rendered = [
        finding for group in (*document["groups"], *document["notes"]) for finding in group["findings"]
    ]
    for fields, finding in zip(rendered, review.result.findings + review.result.noted_findings, strict=True):
        fields["is_new"] = review.is_new(finding)
    for excluded in document["excluded_tests"]:
        del excluded["message"]
    document["gaps"] = [
        {
            "key": gap.key,
            "kind": gap.kind,
            "message": f"{gap.heading}: {gap.item}",
            "remedy": gap.remedy,
            "is_new": review.is_new(gap),
        }
        for gap in review.gaps
    ]
    document["is_complete"] = review.result.is_complete
    document["stale_accepted"] = [entry.key for entry in review.stale_entries]
    document["unchecked_accepted"] = [entry.key for entry in review.unchecked_entries]
    # msgspec's encoder refuses the lone surrogates that stand for undecodable bytes in file names.
    return json.dumps(document, indent=2) + "\n"
