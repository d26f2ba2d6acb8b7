"""The list of a node's own keys."""

from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import VALUE_BYTES_MAX, Acceptor, Cell, Register
from stormcellar.store.core.repair.holdings import DAMAGED, holdings

STAMP = (1, 0, "n1")


class Disk(dict):
    def get(self, key):
        if self[key] is None:
            raise DamagedRecord(key)
        return self[key]

    def scan(self, prefix, after, limit):
        return sorted(key for key in self if key.startswith(prefix) and key > after)[:limit]


def pages(records, level):
    found, after = [], ""
    while (page := holdings(1, {"level": level, "after": after}, Disk(records), 1000).status)["through"]:
        found.append(page["digests"])
        after = page["through"]
    return found


def register(value, ballot=1):
    return Acceptor((ballot, "n1"), (ballot, "n1"), Register(value, 1, ()))


def test_digests_ignore_ballots():
    records = {"p/a": register(b"1"), "p/b": register(b"1", 2), "p/c": register(b"2"), "p/d": register(None)}
    (digests,) = pages(records | {"v/e": Cell(STAMP, b"1")}, "linearizable")
    assert list(digests) == ["a", "b", "c"]
    assert digests["a"] == digests["b"] != digests["c"]


def test_deleted_expired_and_damaged_keys():
    records = {"v/a": Cell(STAMP, None), "v/b": Cell(STAMP, b"1", expires_ms=999), "v/c": None}
    assert pages(records, "quorum") == [{"c": DAMAGED}]


def test_pages_are_bounded_by_bytes():
    records = {f"v/{key}": Cell(STAMP, bytes(VALUE_BYTES_MAX)) for key in "abcde"}
    assert ["".join(page) for page in pages(records, "quorum")] == ["ab", "cd", "e"]
