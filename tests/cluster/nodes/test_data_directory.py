"""What `restart(wipe=True)` deletes."""

from pathlib import Path

from cutheal.harness.cluster.nodes.data_directory import empty_directory


def test_symlink_to_a_directory_is_removed_but_its_target_is_not(tmp_path: Path) -> None:
    """Some databases keep a `latest` link next to their generations, and some link to outside."""
    outside, data = tmp_path / "outside", tmp_path / "data"
    for directory in (outside, data / "gen-1"):
        directory.mkdir(parents=True)
        (directory / "kept").touch()
    (data / "latest").symlink_to("gen-1")
    (data / "backup").symlink_to(outside)
    empty_directory(data)
    assert list(data.iterdir()) == []
    assert list(outside.iterdir()) == [outside / "kept"]
