"""The prepared data that is kept between commands, and its inputs."""

import os
import time

import pytest

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.simulator.programs import inputs
from stormcellar.harness.simulator.programs.data_cache import LIMIT_VARIABLE, DataCache

CHANGES = {
    "edited": lambda folder: (folder / "read").write_text("other"),
    "removed": lambda folder: (folder / "read").unlink(),
    "appeared": lambda folder: (folder / "missing").touch(),
    "listed": lambda folder: (folder / "migrations/0002.py").touch(),
    "linked": lambda folder: (folder / "target").write_text("other"),
}


@pytest.fixture
def journal(tmp_path, monkeypatch):
    monkeypatch.delenv("MODE", raising=False)
    for name in ("migrations", "homes"):
        (tmp_path / name).mkdir()
    for name in ("read", "target"):
        (tmp_path / name).touch()
    (tmp_path / "homes/link").symlink_to(tmp_path / "target")
    return b"r@/./read r@/missing l@/migrations r@/homes/link c@/homes/db vMODE ".replace(
        b" ", b"\0"
    ).replace(b"@", bytes(tmp_path))


def inputs_of(journal, folder, age_ns=-(10**9)):
    return inputs.of_journal(journal, folder / "homes", [], time.time_ns() - age_ns)


@pytest.mark.parametrize("change", CHANGES)
def test_changed_file_is_noticed(tmp_path, journal, change):
    used = inputs_of(journal, tmp_path)
    for name in ("unrelated", "homes/db", "migrations/__pycache__"):
        (tmp_path / name).touch()
    assert inputs.are_unchanged(used)
    CHANGES[change](tmp_path)
    assert not inputs.are_unchanged(used)


@pytest.mark.parametrize(
    ("name", "by_name", "as_whole"),
    [("MODE", True, True), ("TZ", True, True), ("OTHER", False, True), ("PYTEST_CURRENT_TEST", False, False)],
)
def test_changed_variable_is_noticed(tmp_path, journal, monkeypatch, name, by_name, as_whole):
    used = inputs_of(journal, tmp_path), inputs_of(journal + b"v=\0", tmp_path)
    monkeypatch.setenv(name, "secret")
    assert [not inputs.are_unchanged(each) for each in used] == [by_name, as_whole]


def test_file_changed_meanwhile_prevents_keeping(tmp_path, journal):
    assert inputs_of(journal, tmp_path, age_ns=3600 * 10**9) is None


@pytest.mark.real
class TestCache:
    @pytest.fixture(autouse=True)
    def place(self, tmp_path, monkeypatch):
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
        monkeypatch.setenv(LIMIT_VARIABLE, "1")
        (place := tmp_path / "place").mkdir()
        (place / "db").write_bytes(bytes(400_000))
        return place

    def test_least_recently_used_is_removed(self, tmp_path, place):
        for age, key in enumerate("ab"):
            DataCache(key).store(place, 7, {}, {})
            os.utime(next(tmp_path.glob(f"cache/*/*/{key}-*")), (age, age))
        assert DataCache("a").load(tmp_path / "first").duration_ns == 7
        DataCache("c").store(place, 7, {}, {})
        assert [key for key in "abc" if DataCache(key).load(tmp_path / key)] == ["a", "c"]
        assert (tmp_path / "c/db").stat().st_size == 400_000

    @pytest.mark.parametrize("file", ["record.json", "data/db"])
    def test_damaged_entry_is_replaced(self, tmp_path, place, file):
        cache = DataCache("a")
        cache.store(place, 7, {}, {})
        next(tmp_path.glob(f"cache/*/*/a-*/{file}")).write_text("")
        assert cache.load(tmp_path / "copy") is None
        cache.store(place, 8, {}, {})
        assert cache.load(tmp_path / "copy").duration_ns == 8
        assert len(list(tmp_path.glob("cache/*/*/a-*"))) == 1

    def test_wrong_limit_is_refused(self, monkeypatch):
        monkeypatch.setenv(LIMIT_VARIABLE, "1G")
        with pytest.raises(ClusterError, match=LIMIT_VARIABLE):
            DataCache("a")
