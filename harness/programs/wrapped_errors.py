"""Recognizes the error of a driver inside the exception with which a framework has replaced it."""

_WRAPPING_PACKAGES = ("django", "django_redis", "sqlalchemy")
"""An application's own wrapper is not looked into, because a test may raise one to end a wait."""


def is_error_of(error: BaseException, kinds: tuple[type[Exception], ...]) -> bool:
    """Return whether an exception is of one of some kinds, or wraps one for Django or SQLAlchemy."""
    if isinstance(error, kinds):
        return True
    is_wrapper = type(error).__module__.partition(".")[0] in _WRAPPING_PACKAGES
    return is_wrapper and error.__cause__ is not None and is_error_of(error.__cause__, kinds)
