"""Runs a test under both of nodecore's profiles, `documented` and `corrected`."""

import pytest

DOCUMENTED, CORRECTED = "documented", "corrected"

both_profiles = pytest.mark.parametrize(
    "profile",
    [pytest.param(name, marks=pytest.mark.cluster(profile=name)) for name in (DOCUMENTED, CORRECTED)],
    scope="module",
)
"""A mark that runs a test once per profile, and passes the name as the argument `profile`.

The scope is the module, so pytest groups the tests by profile and they can reuse one cluster.
"""


def in_both_profiles(test):
    """Like `both_profiles`, for a test that does not need the name."""
    return both_profiles(pytest.mark.usefixtures("profile")(test))
