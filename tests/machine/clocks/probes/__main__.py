"""Runs one probe: `python -m tests.machine.clocks.probes NAME SETTINGS`, where SETTINGS is a JSON object."""

import json
import sys

from tests.machine.clocks.probes import PROBES
from tests.machine.clocks.probes.kernel import SITES, Kernel

name, settings = sys.argv[1:]
probe = PROBES[name]
for site in SITES:
    kernel = Kernel(site, **json.loads(settings))
    probe.run(kernel)
    assert probe.syscall in kernel.calls_made
