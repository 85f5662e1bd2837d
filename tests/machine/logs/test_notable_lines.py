"""Which lines of a log count as the likely cause of a failure."""

import pytest

from cutheal.harness.machine.logs.logs import LogFile
from cutheal.harness.machine.logs.notable_lines import Weight, notable_lines
from cutheal.harness.machine.logs.repeated_lines import RECENT_BYTES


def notable(tmp_path, before, after):
    log = LogFile(tmp_path / "log")
    log.path.write_text("".join(f"{line}\n" for line in before))
    mark = log.mark()
    with log.path.open("a") as file:
        file.writelines(f"{line}\n" for line in after)
    return [(line.text, weight) for line, weight in notable_lines(log, mark)]


@pytest.mark.parametrize(
    "line",
    [
        "[552] 2026/12/26 15:40:04.247548 [WRN] the stream looks orphaned",
        "2026-12-26 15:40:04 UTC [77] FATAL:  the timeline is too old",
        '{"level":"warn","msg":"dropped a snapshot"}',
        "level=error msg=dropped",
        '{"t":{"$date":"2026"},"s":"W",  "msg":"rolled back"}',
        "W0105 12:11:31.828987 volume.go:220 the volume is read-only",
        "301:M 26 Dec 2026 15:40:00.095 # Discarding the cached master state",
        "WARNING:root:discarding the queue",
        "KeyError: 'bucket'",
    ],
)
def test_a_warning_is_recognized_in_the_usual_formats(tmp_path, line):
    assert notable(tmp_path, [], [line]) == [(line, Weight.WARNING)]


def test_new_severe_and_rare_lines_come_first(tmp_path):
    banner, refused = "WARNING overcommit is 0 for pid {}", "ERROR dial s2: connection refused"
    after = [
        banner.format(2),
        *[refused, "WARN slow", "INFO route is up"] * 3,
        "INFO no ERROR",
        "WARN orphaned",
    ]
    assert [text for text, _ in notable(tmp_path, [banner.format(1)], after)] == [
        "WARN orphaned",
        "WARN slow",
        "INFO no ERROR",
        "INFO route is up",
        refused,
    ]


def test_a_warning_is_found_before_a_flood_of_other_lines(tmp_path):
    flood = ["served " * 100] * (3 * RECENT_BYTES // 700)
    assert notable(tmp_path, [], ["WARN orphaned", *flood])[0] == ("WARN orphaned", Weight.WARNING)
