"""The recipe for pytest-django in the failover guide."""

from urllib.parse import parse_qsl

import pytest

from cutheal.systems import Postgres
from tests.pages import ROOT, examples
from tests.systems.contract import require
from tests.systems.usual_clients import LIBPQ

pytestmark = pytest.mark.slow

DATABASE = {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": "shop",
    "USER": "shop",
    "PASSWORD": "secret",
    "CONN_MAX_AGE": 600,
}


@pytest.mark.parametrize(
    ("options", "outcome"), [(LIBPQ, "passed"), ("", "failed")], ids=["careful", "usual"]
)
def test_the_recipe_tells_careful_settings_from_the_usual_ones(pytester, options, outcome):
    require(Postgres())
    (recipe,) = [text for text in examples(ROOT / "docs/guides/failover.md", "py") if "django" in text]
    settings = {
        "SECRET_KEY": "secret",
        "INSTALLED_APPS": ["django.contrib.sessions"],
        "DATABASES": {"default": DATABASE | {"OPTIONS": dict(parse_qsl(options))}},
    }
    pytester.makepyfile(
        settings="\n".join(f"{name} = {value!r}" for name, value in settings.items()),
        test_recipe=recipe
        if options
        else recipe.replace("event, request)", "event, request, within_real_s=2)"),
    )
    result = pytester.runpytest_subprocess("--ds=settings", "-k", "silence or switchover")
    result.assert_outcomes(**{outcome: 2})
