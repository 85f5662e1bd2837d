"""Reads from a frame what a test has called and passed, and copies that for a second attempt."""

import inspect
from collections.abc import Callable, Iterator
from copy import copy
from dataclasses import fields, is_dataclass
from functools import partial
from io import BytesIO, StringIO
from types import CellType, FrameType, FunctionType
from typing import Any

from cutheal.harness.sweep.errors import NoSecondAttempt
from cutheal.harness.sweep.in_process.responses import is_instance

COPIED_DEPTH_MAX = 6
_SUSPENDABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
_WRAPPED_NAMES = ("cls", "view", "view_func", "viewfunc", "view_function", "f", "fn", "func", "function")
"""What `as_view()` and decorators usually call the thing that they wrap."""


def name_of(frame: FrameType) -> str:
    """Name what a frame runs as its author would, and not after a decorator or a base class."""
    code, values = frame.f_code, frame.f_locals
    for wrapped in (values.get(name) for name in code.co_freevars if name in _WRAPPED_NAMES):
        if type(wrapped) is FunctionType or issubclass(type(wrapped), type):
            view: Any = vars(wrapped).get("view_class", wrapped)
            return f"{view.__name__}()"
    if code.co_varnames[:1] == ("self",):
        return f"{type(values.get('self')).__name__}.{code.co_name}()"
    return f"{code.co_qualname.rpartition('<locals>.')[2]}()"


def arguments_of(frame: FrameType) -> tuple[list[object], dict[str, object]]:
    """Return the values that a function's parameters have now."""
    names, variadic, keywords, values = inspect.getargvalues(frame)
    positional, named = names[: frame.f_code.co_argcount], names[frame.f_code.co_argcount :]
    extra, extra_keywords = values.get(variadic or ""), values.get(keywords or "")
    return (
        [*map(values.get, positional), *(extra if type(extra) is tuple else ())],
        {name: values.get(name) for name in named} | (extra_keywords if type(extra_keywords) is dict else {}),
    )


def same_call(frame: FrameType) -> Callable[[], object]:
    """Return a repetition of a call that is just beginning, or raise `NoSecondAttempt`."""
    code = frame.f_code
    if code.co_flags & _SUSPENDABLE:  # A tracer cannot wait for it.
        raise NoSecondAttempt("the test calls a coroutine or a generator directly")
    args, kwargs = _copy_of(arguments_of(frame), COPIED_DEPTH_MAX)
    closure = tuple(CellType(frame.f_locals.get(name)) for name in code.co_freevars)
    return partial(FunctionType(code, frame.f_globals, closure=closure), *args, **kwargs)


def _copy_of(value: Any, depth: int) -> Any:
    """Copy the data that a first attempt may use up. Any other object may hold a connection."""
    kind = type(value)
    if kind in (list, tuple) and depth:
        return kind(_copy_of(item, depth - 1) for item in value)
    if kind is dict and depth:
        return {name: _copy_of(item, depth - 1) for name, item in value.items()}
    if is_dataclass(kind) and depth and not hasattr(kind, "__mapper__"):  # SQLAlchemy tracks its objects.
        twin = copy(value)
        for field in fields(kind):
            object.__setattr__(twin, field.name, _copy_of(getattr(value, field.name, None), depth - 1))
        return twin
    if kind in (set, bytearray, BytesIO, StringIO) or kind.__module__ == "collections":
        return copy(value)
    if is_instance(value, "django.http.request", "HttpRequest") and "_stream" in vars(value):
        return copy_of_django_request(value)
    # A cursor is an iterator too, but each statement starts it anew.
    if (issubclass(kind, Iterator) or hasattr(kind, "seek")) and not hasattr(kind, "execute"):
        raise NoSecondAttempt(f"the first may have used up an argument of type {kind.__name__}")
    return value


def copy_of_django_request(request: Any) -> Any:
    """Return a request with a body of its own, and with the attributes that the test has set."""
    body = request._stream.read()  # noqa: SLF001 - `body` would enforce a limit, and change how uploads are read
    twin: Any = object.__new__(type(request))  # In Django 4.2.0, `copy` removes attributes of both.
    vars(twin).update(vars(request))
    for each in (request, twin):
        vars(each)["_stream"] = BytesIO(body)
    twin.META = dict(request.META)
    return twin
