"""Turns the argument `stories=` into the names of the stories that a check plays."""

from collections.abc import Callable, Iterable
from difflib import get_close_matches

from cutheal.harness.cluster.replication.rounds.unusual_data import KEY_SUFFIXES, VALUES
from cutheal.harness.cluster.replication.rules.stories import LAST_DELETE
from cutheal.harness.cluster.replication.scenarios import BY_NAME

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

Selection = Iterable[str] | Callable[[str], object]

_BY_NAME = {story.name: story for scenario in BY_NAME.values() for story in (*scenario.stories, LAST_DELETE)}


def selected_names(selection: Selection | None, conflicts: str) -> frozenset[str]:
    """Return the names that are selected, and that the promises allow. Raises ValueError."""
    if selection is None:
        names = list(_BY_NAME)
    elif callable(selection):
        names = [name for name in _BY_NAME if selection(name)]
    else:
        names = _expand([selection] if isinstance(selection, str) else selection)
    if not names:
        raise ValueError(
            f"stories: expected at least one story, such as 'delete', but {selection!r} selects none"
        )
    return frozenset(name for name in names if not (conflicts == "avoid" and _BY_NAME[name].is_conflict))


def _expand(listed: object) -> list[str]:
    """Return the listed names of stories, each with its variants for unusual data. Raises ValueError."""
    if not isinstance(listed, Iterable):
        raise ValueError(f"stories: expected a list of names, or a function of a name, got {listed!r}")  # noqa: TRY004 - as for the other arguments
    names = []
    for name in listed:
        if not isinstance(name, str) or name not in _BY_NAME:
            similar = get_close_matches(str(name), _BY_NAME, n=1) or ["delete"]
            raise ValueError(f"stories: expected the name of a story, such as {similar[0]!r}, got {name!r}")
        variants = (f"{name}-{kind}" for kind in (*KEY_SUFFIXES, *VALUES))
        names += [name, *filter(_BY_NAME.__contains__, variants)]
    return names
