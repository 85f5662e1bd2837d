"""Describes a process to start, and inspects and signals its tree once it runs.

The names in `__init__.pyi` are imported lazily, because most child processes need none of them.
"""

from cutheal.stub_exports import StubExports

_exports = StubExports(__name__, __file__)
__getattr__, __dir__, __all__ = _exports.load, _exports.names, _exports.names()
