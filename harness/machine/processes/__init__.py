"""Starts, signals and reaps every process of a test, and makes sure that none outlives pytest.

Each pytest worker has one launcher, a fork server that is the ancestor of all its nodes and proxies.

- In pytest: `launcher_client` talks to the launcher, and `process` and `logs` represent what it started.
- In the launcher: `launcher` serves the requests of `launcher_protocol`, and `child_table` tracks the
children.
- In a child: `child_setup` runs first, and `supervisor` watches an external command.
- Shared by the harness: `waiting`, `ports`, `slots`, `sockets`, and the Linux calls in `linux`.

The names in `__init__.pyi` are imported lazily, because most child processes need only `linux`.
"""

from cutheal.stub_exports import StubExports

_exports = StubExports(__name__, __file__)
__getattr__, __dir__, __all__ = _exports.load, _exports.names, _exports.names()
