"""Digests differ exactly when members have something to repair (R13)."""

from itertools import combinations

import pytest

from cutheal.nodecore.core.digests import DigestTable
from cutheal.nodecore.core.model.versioned_list import EMPTY_LIST, Entry, Version, VersionedList
from tests.nodecore.core.builders import A0, S1, S2, key, make_instance

pytestmark = pytest.mark.requirement("R13")

FIRST, LATER, CONCURRENT = Version(1, S1), Version(2, S1), Version(1, S2)
INSTANCE = make_instance()


def list_of(entry: Entry) -> VersionedList:
    return VersionedList(entries={(entry.instance or INSTANCE).identity: entry}, filled=FIRST)


LISTS = {
    "unknown": EMPTY_LIST,
    "empty": VersionedList(filled=FIRST),
    "registered": list_of(Entry(FIRST, INSTANCE)),
    "registered later": list_of(Entry(LATER, INSTANCE)),
    "registered elsewhere": list_of(Entry(CONCURRENT, INSTANCE)),
    "another address": list_of(Entry(FIRST, make_instance(ip="10.0.0.2"))),
    "another cluster": list_of(Entry(FIRST, make_instance(cluster="other"))),
    "unhealthy": list_of(Entry(FIRST, make_instance(healthy=False))),
    "deregistered": list_of(Entry(FIRST, None)),
    "deregistered later": list_of(Entry(LATER, None)),
    "deleted": VersionedList(deleted=FIRST),
    "deleted later": VersionedList(deleted=LATER),
}


def digests_after(*history: VersionedList) -> tuple[tuple[str, ...], str | None]:
    """Return the digests of all buckets, and the digest of the list that has had these values."""
    table = DigestTable()
    for versions in history:
        table.update(key(A0), versions)
        table.live_digests()
    return table.live_digests() + table.tombstone_digests(), table.digest_of(key(A0))


def test_every_difference_shows_in_both_the_bucket_and_the_list() -> None:
    for ours, theirs in combinations(LISTS, 2):
        our_buckets, our_list = digests_after(LISTS[ours])
        their_buckets, their_list = digests_after(LISTS[theirs])
        assert our_buckets != their_buckets, (ours, theirs)
        assert our_list != their_list, (ours, theirs)


def test_digests_do_not_depend_on_earlier_values() -> None:
    for name, versions in LISTS.items():
        assert digests_after(*LISTS.values(), versions) == digests_after(versions), name
    assert digests_after(*LISTS.values(), EMPTY_LIST) == digests_after()


def test_expired_entry_counts_as_absent() -> None:
    assert digests_after(list_of(Entry(FIRST, INSTANCE, expired=True))) == digests_after(LISTS["empty"])


def test_digest_is_the_same_as_in_earlier_releases() -> None:
    """Members of two releases would otherwise never agree, and never discard a tombstone."""
    buckets, digest = digests_after(LISTS["registered"])
    assert digest == "2c3a1b3c3126b0560c3a2c7d72ae10b1"
    assert set(buckets) == {digest, "0" * 32}


def test_there_are_as_many_buckets_as_released_members_expect() -> None:
    assert len(DigestTable().live_digests()) == len(DigestTable().tombstone_digests()) == 16
