"""Which of the lines that were repeated during a wait are quoted, and what that may cost."""

import time
import tracemalloc
from string import ascii_lowercase

import pytest

from cutheal.harness.machine.logs.logs import LogFile
from cutheal.harness.machine.logs.repeated_lines import RECENT_BYTES
from cutheal.harness.machine.logs.watched_logs import LINES_MAX, WatchedLogs
from cutheal.output.masking import masked


@pytest.fixture
def watch(tmp_path):
    """Return the watched logs of nodes that have since logged these texts. The wait is for s1."""

    def watch(**texts):
        logs = {name: LogFile(tmp_path / name) for name in texts}
        watched = WatchedLogs(logs, ["s1"])
        for name, text in texts.items():
            logs[name].path.write_text(text)
        return watched

    return watch


def quotes(watched):
    return watched.summary().splitlines()[2:]


def test_nothing_is_added_if_nothing_was_repeated(watch):
    watched = watch(s1="error: once\nstarting\nstarting\n")
    assert (watched.summary(), watched.with_most_repeated("slow")) == ("", "slow")


def test_trouble_comes_before_more_frequent_lines_and_single_errors_do_not_push_it_out(watch):
    single = "".join(f"error: {letter}\n" for letter in ascii_lowercase)
    watched = watch(s1=single + "GET /health\n" * 900 + "denied\n" * 4)
    assert [quote.split(": ")[-1] for quote in quotes(watched)] == ["denied", "GET /health"]
    assert watched.with_most_repeated("slow").endswith("denied")


def test_the_wording_decides_among_the_lines_of_a_loop_of_retries(watch):
    retry = "Reconnecting after failure\n"
    cause = "aborted with an error: no permissions\n"
    rare = "fatal error: cannot open, denied\n"
    assert watch(s1=(retry + cause) * 50 + retry + rare * 3).with_most_repeated("").endswith(cause.strip())


def test_only_the_trouble_of_other_nodes_is_quoted(watch):
    (quote,) = quotes(watch(s1="", s2="GET /health\n" * 900 + "denied\n" * 4))
    assert quote.endswith("denied")


def test_a_line_that_several_nodes_repeat_is_quoted_once(watch):
    (quote,) = quotes(watch(**{f"s{number}": f"s{number} has failed\n" * 5 for number in (1, 2, 3)}))
    assert quote.endswith("s1 has failed")


def test_noisy_nodes_leave_room_for_a_quiet_one(watch):
    noisy = {name: "".join(f"error {name} {letter}\n" * 99 for letter in "xyz") for name in "abc"}
    lines = quotes(watch(**noisy, quiet="denied\n" * 3))
    assert len(lines) == LINES_MAX
    assert any(line.endswith("denied") for line in lines)


def test_a_progress_line_that_ends_with_the_line_gets_only_its_count(watch):
    progress = watch(s1="denied\n" * 47).with_most_repeated("slow; s1 logged: denied")
    assert (progress.count("denied"), "47" in progress) == (1, True)


def test_a_quote_is_escaped_and_its_secret_can_be_masked(watch):
    watched = watch(s1="\x1b[2J cannot reach postgresql://app:Xk29dhq7Lw@db/shop\n" * 3)
    for text in map(masked, (watched.summary(), watched.with_most_repeated("slow"))):
        assert ("\x1b" in text, "Xk29dhq7Lw" in text, "@db/shop" in text) == (False, False, True)


def test_a_large_log_with_long_words_is_quoted_briefly_in_bounded_time_and_memory(watch):
    watched = watch(s1=f"{'x' * (RECENT_BYTES // 32)}\n" * 640)
    began = time.process_time()
    tracemalloc.start()
    summary = watched.summary()
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert time.process_time() - began < 5
    assert peak_bytes < 8 * RECENT_BYTES
    assert 0 < len(summary) < 1000
