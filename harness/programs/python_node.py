"""The entry points of the node processes of `Wsgi` and `Function`.

Both take a `Code` and a `NodePlan` as JSON. Exceptions are printed without cutheal's own frames.
"""

import inspect
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import Any

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.programs.code import EXPECTED_FACTORY, Code, CodeNotFound, is_application, load_function
from cutheal.harness.programs.node_hooks._cutheal_journal import install as install_hooks
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.wsgi_server import serve

PACKAGE = Path(__file__).parents[2]


def run_function(argv: Sequence[str]) -> object:
    """Call the user's function with the plan, and return its result as the exit status."""
    code, plan = Code.from_json(argv[0]), NodePlan.from_json(argv[1])

    def call(function: Callable[..., Any]) -> object:
        result = function(plan)
        if not isinstance(result, Coroutine):
            return result
        import asyncio  # noqa: PLC0415 - it takes 30 ms, which only coroutine functions should pay

        return asyncio.run(result)  # in the main thread, because servers install signal handlers

    return _run_user_code(code, call)


def run_wsgi(argv: Sequence[str]) -> object:
    """Call the user's factory with the plan, and serve the application that it returns until SIGTERM."""
    code, plan = Code.from_json(argv[0]), NodePlan.from_json(argv[1])

    def create_and_serve(factory: Callable[..., Any]) -> int:
        if is_application(factory):  # It was given by its name, so the test's process has not seen it.
            raise CodeNotFound(EXPECTED_FACTORY)
        application = resolve_awaitable(factory(plan))
        expected = f"{code.function}: expected it to return a WSGI application"
        if not callable(application):
            raise CodeNotFound(f"{expected}, got {application!r}")
        if any(map(inspect.iscoroutinefunction, (application, type(application).__call__))):
            raise CodeNotFound(
                f"{expected}, got the asynchronous {application!r}; run an ASGI server with Command([...])"
            )
        return serve(application, plan.host, plan.port)

    return _run_user_code(code, create_and_serve)


def _run_user_code(code: Code, run: Callable[[Callable[..., Any]], object]) -> object:
    time.tzset()  # The launcher has read these settings from an earlier environment.
    tempfile.tempdir = None
    install_hooks()
    try:
        return run(load_function(code))
    except CodeNotFound as error:
        sys.stderr.write(f"{error}\n")
    except Exception as error:  # noqa: BLE001 - the user's code may raise anything
        _print_traceback(error, code.function)
    return 1


def _print_traceback(error: BaseException, function: str) -> None:
    """Print a traceback without the frames of cutheal and of the import system."""
    report = traceback.TracebackException.from_exception(error)
    user_frames = [
        frame
        for frame in report.stack
        if not frame.filename.startswith("<frozen importlib") and PACKAGE not in Path(frame.filename).parents
    ]
    report.stack = traceback.StackSummary.from_list(user_frames)
    if user_frames and user_frames[0].name == function:  # The last line is the headline, so this comes first.
        sys.stderr.write(f"{function} was called with the node's plan (NodePlan)\n")
    sys.stderr.write("".join(report.format()))
    if isinstance(error, TypeError) and not user_frames:  # the call itself failed
        sys.stderr.write(f"{function} is called with one argument, the node's plan\n")
