"""The files of `{data}`: their tables, their changes, and their restore."""

import os
import random
import shutil
import sqlite3
from contextlib import closing

import pytest

from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.files.names import purpose_of, table_of
from stormcellar.harness.statements.datastores.files.state import DataFiles
from stormcellar.harness.statements.datastores.files.store import FILE_STORE, call_text


@pytest.fixture
def data(tmp_path):
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


def tree(folder):
    def content(path):
        return os.readlink(path) if path.is_symlink() else path.is_dir() or path.read_bytes()

    paths = [folder / top / name for top, inner, names in os.walk(folder) for name in (*inner, *names)]
    return {path: (path.lstat().st_mode, content(path)) for path in paths}


def change_at_random(data, mine, chance):
    path = data.joinpath(*chance.choices(["one", "two"], k=chance.randint(1, 2)))
    if path.parent.is_symlink() or not path.parent.is_dir():
        return
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    path.unlink(missing_ok=True)
    chance.choice(
        [
            path.mkdir,
            path.mkdir,
            lambda: path.write_bytes(chance.randbytes(2)),
            lambda: path.symlink_to(chance.choice([mine, mine / "one"])),
            lambda: path.hardlink_to(mine / "one"),
            lambda: None,
        ]
    )()


@pytest.mark.parametrize("seed", range(30))
def test_restore_stays_inside_its_folder(seed, data, tmp_path):
    chance, state, mine, saved = random.Random(seed), DataFiles([str(data)]), tmp_path / "mine", []
    mine.mkdir()
    (mine / "one").write_text("my own")
    before = tree(mine)
    for _ in range(12):
        change_at_random(data, mine, chance)
        saved.append((state.read(), tree(data)))
    for contents, expected in chance.choices(saved, k=12):
        state.restore(contents)
        assert tree(data) == expected
        assert state.read() == contents
        assert tree(mine) == before


def test_folder_that_became_a_link(data, tmp_path):
    state, mine = DataFiles([str(data)]), tmp_path / "mine"
    empty = state.read()
    mine.mkdir()
    (mine / "one").write_text("my own")
    data.rmdir()
    data.symlink_to(mine)
    state.restore(empty)
    assert (mine / "one").read_text() == "my own"


def test_link_made_during_restore(data, tmp_path, monkeypatch):
    state, mine = DataFiles([str(data)]), tmp_path / "mine"
    empty = state.read()
    for folder in (mine, data / "uploads"):
        folder.mkdir()
        (folder / "one").write_text("my own")
    present = state.read()
    shutil.rmtree(data / "uploads")
    (data / "uploads").symlink_to(mine)
    monkeypatch.setattr(state, "_present", lambda: present)
    with pytest.raises(NotRestorable, match="symbolic link"):
        state.restore(empty)
    assert (mine / "one").exists()


def test_pipe_in_place_of_file(data):
    state = DataFiles([str(data)])
    (data / "jobs").write_text("none")
    before = state.read()
    (data / "jobs").unlink()
    os.mkfifo(data / "jobs")
    state.restore(before)
    assert (data / "jobs").read_text() == "none"


def test_no_new_table_after_recording(data):
    state = DataFiles([str(data)])
    (data / "index.json").touch()
    state.allow_only_tables_of([state.read()])
    (data / "banana.json").touch()
    assert [change.table for change in state.changes({}, state.read())] == ["{data}/*", "{data}/index.json"]


def test_quick_rewrites_are_seen(data):
    state = DataFiles([str(data)])
    for digit in "0123456789":
        (data / "count").write_text(digit)
        assert [file.data for file in state.read().values()] == [digit.encode()]


def test_logs_and_databases_stay(data):
    state = DataFiles([str(data)])
    (data / "own").touch()
    before = state.read()
    (data / "app.log").write_text("started")
    (data / "cache.json").write_text("{}")
    with closing(sqlite3.connect(data / "own")) as db:
        db.execute("CREATE TABLE items (n)")
    assert not state.changes(before, state.read())
    state.restore(before)
    assert {path.name for path in data.iterdir() if path.stat().st_size} == {"app.log", "own"}


@pytest.mark.needs("linux")
def test_open_file_keeps_its_name(data):
    state = DataFiles([str(data)])
    before = state.read()
    with (data / "events.jsonl").open("ab", buffering=0) as events:
        events.write(b"first\n")
        state.restore(before)
        assert state.read() == before
        events.write(b"second\nthird\n")
    assert [change.values["line"] for change in state.changes(before, state.read())] == ["second", "third"]


def test_lent_session_is_no_change(data):
    state, session = DataFiles([str(data)]), data / f"sess_{'a1' * 13}"
    before = state.read()
    session.write_text("cart")
    later = state.read()
    state.restore(before)
    state.lend(later)
    assert (session.read_text(), state.read()) == ("cart", before)
    session.unlink()
    state.lend(later)
    assert not session.exists()


def test_ignored_folder_is_only_restored(data):
    state = DataFiles([str(data)], ["{data}/thumbs"])
    before = state.read()
    (data / "thumbs").mkdir()
    for name in ("thumbs/a", "thumbs.json"):
        (data / name).touch()
    assert [change.key for change in state.changes(before, state.read())] == ["thumbs.json"]
    state.restore(before)
    assert not list(data.iterdir())


@pytest.mark.parametrize(
    ("name", "purpose", "table"),
    [
        ("index.json", "data", "index.json"),
        ("catalog/blog.json", "data", "catalog/blog.json"),
        ("clock", "data", "clock"),
        ("uploads/photo_AbCdEfG.jpg", "data", "uploads/*"),
        ("uploads/qwertzui.jpg", "data", "uploads/*"),
        ("uploads/2026/01/photo.jpg", "data", "uploads/*"),
        ("scan-ejvptxha.json", "data", "*"),
        ("banana.png", "data", "*"),
        ("fadeda.json", "data", "*"),
        ("qkzvbn/photo.jpg", "data", "*"),
        ("thumbnails/queue.json", "data", "thumbnails/queue.json"),
        ("sessions/chat-17.json", "data", "sessions/*"),
        (f"sessions/{'a1' * 20}", "session", "(sessions)"),
        ("ab/cd/abcd12.json", "data", "*"),
        ("index.json.tmp.17", "temporary", "(temporary files)"),
        ("tmpabcdefgh", "temporary", "(temporary files)"),
        ("index.json.lock", "lock", "index.json.lock"),
        ("page_cache/12", "cache", "page_cache/*"),
        ("app.log.1", "log", "*"),
        ("shop.db-wal", "database", "shop.db-wal"),
        (f"php/sess_{'a1' * 13}", "session", "(sessions)"),
    ],
)
def test_what_a_name_tells(name, purpose, table):
    assert (purpose_of(f"{{data}}/{name}"), table_of(f"{{data}}/{name}")) == (purpose, f"{{data}}/{table}")


def test_call_with_odd_names():
    names = ['{data}/a "b".txt', "{data}/ä\\c"]
    accesses = FILE_STORE.accesses(call_text("rename", names))
    assert [(access.use, access.name) for access in accesses] == [("delete", names[0]), ("write", names[1])]
