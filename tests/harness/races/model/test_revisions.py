"""The files of the base, as a checkout would give them."""

import os
from pathlib import Path

import pytest

from stormcellar.harness.races.model.revisions import files_at
from tests.harness.races.test_changes import git

pytestmark = [pytest.mark.real, pytest.mark.needs("git")]


def commit(folder, **files):
    folder.mkdir(exist_ok=True)
    git("-C", folder, "init")
    for name, text in files.items():
        (folder / name).write_text(text)
    git("-C", folder, "add", ".")
    git("-C", folder, "commit", "-m", "files")


def old_files(folder):
    return {str(Path(file).relative_to(folder)): old for file, old in files_at("HEAD", folder).items()}


def test_filters_are_undone(tmp_path):
    git("-C", tmp_path, "init")
    git("-C", tmp_path, "config", "filter.packed.clean", "base64")
    git("-C", tmp_path, "config", "filter.packed.smudge", "base64 -d")
    commit(tmp_path, edited="1", copied="2", **{".gitattributes": "*ed filter=packed"})
    (tmp_path / "edited").write_text("3")
    os.utime(tmp_path / "copied", (1, 1))
    assert old_files(tmp_path) == {"edited": b"1"}


def test_submodules_are_included(tmp_path):
    commit(tmp_path / "old", views="locked")
    commit(tmp_path)
    commit(tmp_path / "old", views="racy")
    commit(tmp_path / "new", models="")
    git("-C", tmp_path, "add", "new")
    assert old_files(tmp_path) == {"old/views": b"locked", "new/models": None}
