"""The settings that PostgreSQL takes only when `initdb` creates its data directory."""

import subprocess
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import Any

from cutheal import ProgramError
from cutheal.systems.environment import environment_for
from cutheal.systems.postgres_settings import as_parameters
from cutheal.systems.settings import flattened

MACHINE_LOCALES = ("locale", "lc_collate", "lc_ctype")
INITDB_SETTINGS = (*MACHINE_LOCALES, "locale_provider", "icu_locale", "builtin_locale")

UNICODE_LOCALE = "C.UTF-8"


def without_initdb_settings(parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters that belong in postgresql.conf."""
    return {name: value for name, value in parameters.items() if name not in INITDB_SETTINGS}


def initdb_options(settings: Mapping[str, Any]) -> dict[str, str]:
    """Return the options for `initdb`. By default, text sorts by code point, and all letters have a case.

    Raises:
        ProgramError: The settings name a locale that this machine lacks.
    """
    given = {
        name.removeprefix("postgresql.parameters."): value for name, value in flattened(settings).items()
    }
    chosen = {name: str(value) for name, value in as_parameters(given).items() if name in INITDB_SETTINGS}
    for name in MACHINE_LOCALES:
        if name in chosen and not _is_installed(chosen[name]):
            raise ProgramError(
                f"settings: {name}: this machine has no locale {chosen[name]!r}; generate it with "
                'locale-gen, or use {"locale_provider": "icu", "icu_locale": "en-US"} from PostgreSQL 15 on'
            )
    options = {"encoding": "UTF8", "locale": "C", "lc_messages": "C"}  # cutheal reads the server's log.
    if "locale" not in chosen and _is_installed(UNICODE_LOCALE):
        options["lc_ctype"] = UNICODE_LOCALE
    return {name.replace("_", "-"): value for name, value in (options | chosen).items()}


@cache
def _is_installed(locale: str) -> bool:
    with suppress(OSError):  # Without the tool, `initdb` gets to decide.
        env = environment_for([]) | {"LC_ALL": locale}
        return not subprocess.run(["locale"], env=env, capture_output=True, check=False).stderr
    return True
