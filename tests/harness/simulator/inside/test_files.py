"""The files of a simulated process after a power failure."""

from __future__ import annotations

from pathlib import Path

from stormcellar.harness.simulator.inside.files import Disk, keep_all, lose_unsynced


def test_files_with_inode_of_deleted_one(tmp_path: Path) -> None:
    """They are empty, as they were never synced. Ext4 uses the numbers of deleted files again."""
    disk = Disk()
    home, kept = tmp_path / "home", tmp_path / "kept"
    home.mkdir()
    keep_all(home, kept)
    disk.home, disk.kept = str(home), str(kept)

    def write(name: str, is_synced: bool) -> None:
        with (home / name).open("w") as file:
            file.write(name)
            file.flush()
            if is_synced:
                disk._note(file.fileno())

    write("old", is_synced=True)
    (home / "old").unlink()
    new = [f"new{number}" for number in range(9)]
    for name in new:
        write(name, is_synced=False)
    write("other", is_synced=True)
    lose_unsynced(home, kept)
    assert {path.name: path.read_text() for path in home.iterdir()} == dict.fromkeys(new, "") | {
        "other": "other"
    }
