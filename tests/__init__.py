"""The tests of cutheal.

An editable install puts this package beside a project's own `tests`, which it hides where that has no
__init__.py: so the project's directory is looked through first.
"""

from pkgutil import extend_path

__path__ = [*extend_path([], __name__), *__path__]
