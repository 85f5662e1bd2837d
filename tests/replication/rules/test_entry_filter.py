"""Which differences between the nodes' own contents count against the store."""

import pytest

from cutheal.harness.cluster.replication.rules.entry_filter import EntryFilter
from cutheal.harness.cluster.replication.rules.look import Look, NodeContents
from tests.replication.rules.looks import KEY, OTHER_KEY, TRIAL_KEY, look, new_keys

OWN_DATA = {KEY: "v1"}

# The versions of an entry on s1 and on s2, at each look.
STUCK = [(1, 2), (1, 2), (1, 2)]
ONCE_EQUAL = [(1, 1), (1, 2)]
CHANGING = [(1, 2), (2, 3), (3, 4)]
CHANGING_ON_ONE_NODE = [(1, 2), (1, 3), (1, 4)]


def observe(entry_filter, entry, versions, *, text="", beside=OWN_DATA, **fields):
    for pair in versions:
        entry_filter.observe(look(*({**beside, entry: f"{text} {version}"} for version in pair), **fields))


def new_filter(ignored=()):
    entry_filter = EntryFilter(new_keys())
    entry_filter.ignored = set(ignored)
    entry_filter.begin_wait(restless_from=0)
    return entry_filter


def fate_of(entry_filter, entry):
    """Return for how long an entry is left out."""
    if entry_filter.counts(entry):
        return "counts"
    entry_filter.begin_wait(restless_from=0)
    if entry in entry_filter.uncompared:
        return "wait, with a gap" if entry_filter.counts(entry) else "check, with a gap"
    return "wait" if entry_filter.counts(entry) else "check"


FATES = {
    "unrelated and stuck": ("lease", STUCK, {}, "counts"),
    "unrelated and once equal": ("lease", ONCE_EQUAL, {}, "wait"),
    "unrelated and restless": ("lease", CHANGING, {}, "check"),
    "changed only once": ("lease", CHANGING[:2], {}, "counts"),
    "stuck on one node": ("lease", CHANGING_ON_ONE_NODE, {}, "counts"),
    "changing early in the wait": ("lease", CHANGING, {"at": -1}, "counts"),
    "with a value, and once equal": ("all", ONCE_EQUAL, {"text": "v1"}, "counts"),
    "with a key, and once equal": ("all", ONCE_EQUAL, {"text": KEY}, "counts"),
    "with a value, and restless": ("all", CHANGING, {"text": "v1"}, "wait, with a gap"),
    "perhaps a hash, and once equal": ("hash", ONCE_EQUAL, {"beside": {}}, "counts"),
    "perhaps a hash, and restless": ("hash", CHANGING, {"beside": {}}, "wait, with a gap"),
    "named after a key, and once equal": (f"/items/{OTHER_KEY}", ONCE_EQUAL, {}, "counts"),
    "named after a key, and changing": (f"/items/{OTHER_KEY}", CHANGING, {}, "counts"),
    "named after a trial": (TRIAL_KEY, STUCK, {}, "check"),
}


@pytest.mark.parametrize(("entry", "versions", "options", "fate"), FATES.values(), ids=FATES)
def test_the_signs_of_an_entry_decide_for_how_long_it_is_left_out(entry, versions, options, fate):
    entry_filter = new_filter()
    observe(entry_filter, entry, versions, **options)
    assert fate_of(entry_filter, entry) == fate


def test_the_versions_of_different_waits_do_not_add_up():
    entry_filter = new_filter()
    for pair in CHANGING:
        entry_filter.begin_wait(restless_from=0)
        observe(entry_filter, "lease", [pair])
    assert entry_filter.counts("lease")


def test_a_digest_that_keeps_changing_is_a_gap():
    entry_filter = new_filter()
    for first, second in CHANGING:
        nodes = {"s1": NodeContents({}, first), "s2": NodeContents({}, second)}
        entry_filter.observe(Look(nodes, {"digest=": "differs"}))
    assert fate_of(entry_filter, "digest=") == "wait, with a gap"


IGNORED = {
    "still differs": (STUCK, {}, True, "check"),
    "has been equal": (ONCE_EQUAL, {"text": "v1"}, False, "counts"),
    "equal while a node is not in sync": (ONCE_EQUAL, {"state_problems": ["s1"]}, True, "check"),
    "unrelated and restless": (CHANGING, {}, False, "check"),
    "with a value, and restless": (CHANGING, {"text": "v1"}, True, "check"),
}


@pytest.mark.parametrize(("versions", "options", "stays", "fate"), IGNORED.values(), ids=IGNORED)
def test_an_entry_is_ignored_until_it_is_equal_or_proves_restless(versions, options, stays, fate):
    entry_filter = new_filter(ignored=["entry"])
    for pair in versions:
        entry_filter.begin_wait(restless_from=0)
        observe(entry_filter, "entry", [pair], **options)
    assert ("entry" in entry_filter.ignored) is stays
    assert fate_of(entry_filter, "entry") == fate
