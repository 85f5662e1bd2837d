"""The caches of a crash point are found by their recorded paths."""

import pytest

from cutheal.harness.machine.disks.recording.mapped_files import CachePaths
from cutheal.harness.machine.disks.recording.steps import Action, Step


def create(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    return path


def caches_after(*steps):
    caches = CachePaths()
    for action, *paths in steps:
        caches.note_step(Step(0.0, action, tuple(paths)))
    return caches


@pytest.mark.parametrize(
    "steps",
    [
        [(Action.CREATE, "data/galera.cache"), (Action.CREATE, "data/gcache.page.000001")],
        [(Action.CREATE, "new"), (Action.RENAME, "new", "data/galera.cache")],
        [(Action.CREATE, "a/b/galera.cache"), (Action.RENAME, "a", "c"), (Action.RENAME, "c/b", "data")],
        [(Action.CREATE, "old/galera.cache"), (Action.RENAME, "data", "old")],
    ],
    ids=["created", "renamed", "moved with its directory", "exchanged"],
)
def test_a_cache_is_found_where_the_steps_have_put_it(tmp_path, steps):
    cache = create(tmp_path / "data/galera.cache")
    create(tmp_path / "new")
    assert caches_after(*steps).outdated_in(tmp_path) == [cache.resolve()]


def test_the_tree_is_searched_only_at_a_checkpoint(tmp_path):
    cache, caches = create(tmp_path / "data/galera.cache"), CachePaths()
    assert caches.outdated_in(tmp_path) == []
    caches.note_files(tmp_path)
    assert caches.outdated_in(tmp_path) == [cache.resolve()]


def test_a_symbolic_link_out_of_the_disk_is_not_followed(tmp_path):
    outside = create(tmp_path / "outside/galera.cache")
    (tmp_path / "disk").mkdir()
    (tmp_path / "disk/data").symlink_to(outside.parent)
    assert caches_after((Action.CREATE, "data/galera.cache")).outdated_in(tmp_path / "disk") == []
