"""The oldest version of each dependency that works, and the check that a feature runs before it imports one.

An installer honors these bounds, but a later `pip install -r requirements.txt` may downgrade a package. Each
feature checks only the packages that it uses, so that an old one cannot stop the others. The check reads
metadata and imports none of the packages but `packaging`.
"""

from functools import cache

from cutheal.outcomes.errors import CuthealError

OLDEST = {
    "cryptography": "46.0.3",
    "hpack": "4.1",
    "httptools": "0.9",
    "jinja2": "3.1.6",
    "msgspec": "0.22",
    "packaging": "25.0",
    "pluggy": "1.7",
    "prometheus-client": "0.23.1",
    "prompt-toolkit": "3.0.52",
    "psutil": "7.1.3",
    "pytest": "9.0",
    "pytest-xdist": "3.8",
    "pyyaml": "6.0.4",
    "requests": "2.32.5",
    "rich": "14.2",
    "shtab": "1.7.2",
    "toxiproxy-python": "0.1.1",
    "urllib3": "2.5",
    "waitress": "3.0.2",
}
"""The same bounds as in `pyproject.toml`."""

OLDEST_OF_EXTRAS = {"py-rattler": "0.30"}

PLUGIN = ("pytest", "pluggy")
SWEEP = (*PLUGIN, "hpack", "msgspec", "rich")
LINK = ("msgspec",)
CLUSTER = ("msgspec", "httptools", "psutil", "requests", "urllib3")


class DependencyTooOld(CuthealError):
    """A package that a feature needs is older than the oldest version that works."""


def require(*packages: str) -> None:
    """Check the installed version of each package.

    Raises:
        DependencyTooOld: One of them is too old.
    """
    __tracebackhide__ = True
    if problem := find_problem(*packages):
        raise DependencyTooOld(problem)


def find_problem(*packages: str) -> str | None:
    """Return one line about the first package that is too old, or None if there is none."""
    for package in packages:
        installed, oldest = _installed_version(package), (OLDEST | OLDEST_OF_EXTRAS)[package]
        if installed is not None and is_older(installed, oldest):
            return (
                f"cutheal needs {package} {oldest} or newer, but {installed} is installed; "
                f"run `pip install '{package}>={oldest}'`"
            )
    return None


@cache
def _installed_version(package: str) -> str | None:
    """Return None for a package without metadata, such as a vendored copy, which may well work."""
    from importlib import metadata  # noqa: PLC0415 - takes 20 ms

    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return None


def is_older(version: str, minimum: str) -> bool:
    """Return whether a version precedes a release. `7.4rc1` counts as `7.4`, and `git` as recent."""
    from packaging.version import InvalidVersion, Version  # noqa: PLC0415 - most commands compare no versions

    try:
        return Version(Version(version).base_version) < Version(minimum)
    except InvalidVersion:
        return False
