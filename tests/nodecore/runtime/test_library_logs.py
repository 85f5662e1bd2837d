import io
import logging

from cutheal.nodecore.runtime.logfmt import LogBridge, LogWriter


def test_a_librarys_exception_is_one_line_of_the_nodes_log():
    stream = io.StringIO()
    error = KeyError("tea")
    record = logging.makeLogRecord(
        {
            "name": "waitress",
            "levelno": logging.CRITICAL,
            "msg": "failed",
            "exc_info": (KeyError, error, None),
        }
    )
    LogBridge(LogWriter("s1", stream=stream)).handle(record)
    (line,) = stream.getvalue().splitlines()
    assert {"level=error", "event=library", "logger=waitress"} <= set(line.split())
    assert "KeyError: 'tea'" in line
