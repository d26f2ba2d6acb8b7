import mmap
import os
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from stormcellar.harness.cluster.local.saved_folder import Folder
from stormcellar.harness.cluster.local.single_node import parent_folders

pytestmark = pytest.mark.needs("linux")


def test_links_and_holes_are_restored(tmp_path):
    (tmp_path / "sub").mkdir()
    (tmp_path / "sub/file").write_bytes(contents := bytes(200_000) + b"end")
    (tmp_path / "hard").hardlink_to(tmp_path / "sub/file")
    (tmp_path / "soft").symlink_to("sub")
    folder = Folder(str(tmp_path))
    saved = folder.save()
    (tmp_path / "sub").rename(tmp_path / "moved")
    (tmp_path / "hard").write_text("other")
    folder.restore(saved)
    assert sorted(os.listdir(tmp_path)) == ["hard", "soft", "sub"]
    assert (tmp_path / "soft/file").read_bytes() == contents
    assert (tmp_path / "hard").samefile(tmp_path / "sub/file")


def test_mapped_write_is_undone():
    with TemporaryDirectory(dir=parent_folders()[0]) as path:
        file, folder = Path(path, "file"), Folder(path)
        file.write_bytes(b"a")
        os.utime(file, (1, 1))
        saved = folder.save()
        with file.open("r+b") as opened, mmap.mmap(opened.fileno(), 0) as mapped:
            mapped[0] += 1
        folder.restore(saved)
        assert file.read_bytes() == b"a"


def test_extended_attributes_are_restored(tmp_path):
    paths = [tmp_path / "sub", tmp_path / "sub/file"]
    paths[0].mkdir()
    paths[1].touch()
    for path in paths:
        os.setxattr(path, "user.format", b"1")
    folder = Folder(str(tmp_path))
    saved = folder.save()
    for path in paths:
        os.setxattr(path, "user.format", b"2")
        os.setxattr(path, "user.later", b"")
    folder.restore(saved)
    for path in paths:
        assert os.getxattr(path, "user.format") == b"1"
        assert "user.later" not in os.listxattr(path)
