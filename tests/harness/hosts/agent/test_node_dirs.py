from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.harness.hosts.agent import node_dirs
from stormcellar.harness.hosts.agent.context import Context, HostError
from stormcellar.harness.hosts.agent.undo_log import UndoLog


@pytest.fixture
def context(tmp_path: Path) -> Context:
    state_dir = tmp_path / "ours"
    state_dir.mkdir()
    return Context(state_dir, UndoLog(state_dir / "undo.jsonl"))


def home_of(context: Context, node: str = "n1") -> Path:
    return Path(node_dirs.make_node_dir(context, {"node": node})["path"])


def test_create_and_undo_node_dir(context: Context) -> None:
    path = home_of(context)
    assert path == context.state_dir / "nodes/n1"
    (path / "data").mkdir()
    (path / "data/file").write_text("x")
    assert list(home_of(context).iterdir()) == []
    (entry,) = context.undo.open()
    (path / "data").mkdir()
    assert node_dirs.undo(entry.args) == f"{path} was removed"
    assert not path.exists()
    assert node_dirs.undo(entry.args) == f"{path} does not exist"
    assert context.state_dir.exists()


@pytest.mark.parametrize("node", ["", "..", ".", "a/b", "-rf", "n1/../../x", "a\n"])
def test_node_name_with_path(context: Context, node: str) -> None:
    with pytest.raises(HostError, match="is not a valid node name"):
        node_dirs.make_node_dir(context, {"node": node})
    with pytest.raises(HostError, match="is not a valid node name"):
        node_dirs.undo({"home": str(context.state_dir), "node": node})


def test_wipe_keeps_directory_itself(context: Context, tmp_path: Path) -> None:
    data = home_of(context) / "data"
    (data / "deep/er").mkdir(parents=True)
    (data / "deep/er/file").write_text("x")
    (data / "file").write_text("x")
    foreign = tmp_path / "foreign"
    foreign.mkdir()
    (foreign / "kept").write_text("x")
    (data / "link").symlink_to(foreign)
    inode = data.stat().st_ino
    assert node_dirs.wipe(context, {"node": "n1", "directory": str(data)}) == {"removed": 3}
    assert data.stat().st_ino == inode
    assert list(data.iterdir()) == []
    assert (foreign / "kept").exists()
    assert node_dirs.wipe(context, {"node": "n1", "directory": str(data / "none")}) == {"removed": 0}


def test_wipe_outside_node_dir(context: Context, tmp_path: Path) -> None:
    state_dir = home_of(context)
    foreign = tmp_path / "foreign"
    foreign.mkdir()
    (foreign / "kept").write_text("x")
    (state_dir / "link").symlink_to(foreign)
    other = home_of(context, "n2") / "data"
    other.mkdir()
    for directory in (foreign, state_dir, state_dir / "link", state_dir / "../n2/data", other, "data", "/"):
        with pytest.raises(HostError, match="not deleted"):
            node_dirs.wipe(context, {"node": "n1", "directory": str(directory)})
    assert (foreign / "kept").exists()


def test_undo_node_dir_behind_link(context: Context, tmp_path: Path) -> None:
    foreign = tmp_path / "foreign"
    foreign.mkdir()
    state_dir = home_of(context)
    state_dir.rmdir()
    state_dir.symlink_to(foreign)
    node_dirs.undo({"home": str(context.state_dir), "node": "n1"})
    assert not state_dir.is_symlink()
    assert foreign.exists()
