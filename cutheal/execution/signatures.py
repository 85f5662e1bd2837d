"""Reads the parameters of a user's function."""

import inspect
from annotationlib import Format
from collections.abc import Callable


def signature_of(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return a function's signature, even if its annotations name something that only type checkers import.

    Raises:
        TypeError: It is not callable.
        ValueError: It has no signature, as some functions in C do not.
    """
    return inspect.signature(  # noqa: TID251
        function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
    )
