"""Finds out whether namespace mode works on this machine, and has the error for one on which it does not."""

import subprocess
import sys
from functools import cache
from pathlib import Path

import cutheal
from cutheal.harness.machine.platforms import why_linux_is_needed
from cutheal.outcomes.errors import CuthealError

TRIAL_MODULE = "cutheal.harness.network.namespaces.hosts.trial"


class NamespacesUnavailable(CuthealError):
    """This machine does not let the current user create network namespaces.

    The message names the step that failed, and the setting or option that allows it.

    Example:
        try:
            cluster = cluster_factory(program=ZOOKEEPER)  # a program with netns=True
        except NamespacesUnavailable as error:
            pytest.skip(str(error))
    """


@cache
def namespace_problem() -> str | None:
    """Return the step of making a host that fails, with the remedy, or None if none does."""
    if problem := why_linux_is_needed("namespace mode"):
        return problem
    # The test's process has threads and libraries that a fork would disturb.
    packages = str(Path(cutheal.__file__).parents[1])
    code = f"import sys; sys.path.append({packages!r}); import {TRIAL_MODULE} as trial; trial.main()"
    trial = subprocess.run([sys.executable, "-IS", "-c", code], capture_output=True, text=True, check=False)
    if trial.returncode:
        raise NamespacesUnavailable(f"the trial of namespaces has crashed: {trial.stderr.strip()[-200:]}")
    return trial.stdout.strip() or None
