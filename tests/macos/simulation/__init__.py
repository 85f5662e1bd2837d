"""Makes a Python process on Linux follow the rules of macOS. `python -m tests.macos` starts it in each one.

Each rule cites its source. Paths that begin with `bsd/` are in Apple's kernel, XNU 11417.101.15 (macOS 15.4).
`tests/macos/test_rules.py` observes each rule, so a Mac that runs it checks the simulation.

It shows how cutheal reacts to these rules, and not that macOS has no others. It does not reach programs in
other languages, such as Toxiproxy, and it has neither the timing of a Mac nor its psutil module.
"""

import ctypes.util  # noqa: F401 - it has to choose its implementation for Linux, as psutil does
import sys
import sysconfig

from . import connections, interfaces, polling, sockets


def start(missing_names_path: str) -> None:
    if sys.platform == "darwin":  # `site` reads the .pth files of a virtual environment twice.
        return
    sysconfig.get_config_vars()  # The name of the module that has them contains `sys.platform`.
    interfaces.simulate(missing_names_path)
    connections.simulate()
    polling.simulate()
    sockets.simulate()
