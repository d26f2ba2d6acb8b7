"""The workloads on linearizable keys with revisions: conditional writes and ranges, expiry, watches and stale
reads. They differ only in their mix of operations, which `checkers/revisions.py` describes.

Clients work on four keys with a common prefix at a time, and then move on to another prefix. After the final
reads, `revisions` writes its first keys again, because in a long run the nodes have forgotten the deleted
ones by then.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.revisions import OPERATIONS, Revisions
from stormcellar.checkers.unread import Key, Unread, find_unread, key_shown_by
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import each_node, once, phases, sequence
from stormcellar.harness.core.generators.final import AskAll
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.workloads.final_reads import ask_every_key
from stormcellar.workloads.level_workload import ALL_RANGES, LINEARIZABLE, RandomOperations

NAMES: Final = ("a1", "a2", "b1", "b2")
OPERATIONS_PER_PREFIX: Final = 160
TTL_MS: Final = 150
STALE_MS: Final = 400
RETURNING: Final = 12
"""The number of keys that are written again at the end."""
PATIENCE: Final = 60
"""A last watch waits for an expiry until it has caught up so many times, each after 0.1 s without news."""


class Mix(NamedTuple):
    """`kinds` are chosen with equal chances. `update` is a put on condition of the revision just read,
    `txn` and `txn-update` are the same two for several keys, and `clear` is the removal of a prefix. The keys
    that end in one of `expiring` get the TTL."""

    summary: str
    kinds: tuple[str, ...]
    ttl_ms: int = 0
    expiring: tuple[str, ...] = NAMES


MIXES: Final = {
    "revisions": Mix(
        "conditional writes, transactions, scans and prefix deletion; judged by the keys' revisions",
        ("put", "txn", "update", "update", "txn-update", "remove", "clear", "entry", "entry", "scan"),
    ),
    "expiry": Mix(
        "keys with a TTL that leases renew; finds keys that expire early, never, or come back",
        ("put", "update", "renew", "renew", "entry", "entry", "entry", "entry", "scan", "scan"),
        TTL_MS,
    ),
    "watch": Mix(
        "watch keys and prefixes while others write; finds missed, repeated and reordered changes",
        ("put", "put", "remove", "watch", "watch", "watch-key"),
        TTL_MS,
        ("a1", "b1"),
    ),
    "stale-reads": Mix("reads that may be 400 ms old; finds older ones", ("put", "remove", *["stale"] * 10)),
}
CALLS: Final = ("read_entry", "put_if", "renew", "stale_read", "scan", "delete_prefix", "watch")


class RevisionsWorkload(RandomOperations):
    operations = OPERATIONS

    def __init__(self, name: str, right_clocks: bool, has_transactions: bool = False) -> None:
        super().__init__(LINEARIZABLE)
        self.name = name
        self._mix = MIXES[name]
        self._right_clocks = right_clocks
        self._has_transactions = has_transactions
        self._resting: dict[str | None, deque[dict[str, Any]]] = defaultdict(deque)

    def operation(self, i: int, draw: int) -> Op:
        prefix = f"g{i // OPERATIONS_PER_PREFIX}/"
        keys = [prefix + name for name in NAMES]
        at, kind = draw % len(keys), self._mix.kinds[(draw >> 16) % len(self._mix.kinds)]
        key = keys[at]
        match kind:
            case "txn" | "txn-update" if self._has_transactions:
                both = [key, keys[(at + 1 + (draw >> 32) % (len(keys) - 1)) % len(keys)]]
                value = {"value": i + 1, "ttl_ms": 0, "conditional": kind == "txn-update", "keys": both}
                return Op(f="txn", key=key, value=value)
            case "put" | "update" | "txn" | "txn-update":
                return self._put(key, i + 1, kind.endswith("update"))
            case "renew":
                return Op(f=kind, key=key, value={"ttl_ms": self._mix.ttl_ms})
            case "remove" | "clear":
                start = key if kind == "remove" else key[:-1]
                return Op(
                    f="remove", key=start, value={"keys": [each for each in keys if each.startswith(start)]}
                )
            case "stale":
                return Op(f=kind, key=key, value={"stale_ms": STALE_MS})
            case "scan":
                after, before = (keys[0], "") if at == 0 else ("", key)
                covered = keys[1:] if at == 0 else keys[:at]
                return Op(f=kind, key=prefix, value={"keys": covered, "after": after, "before": before})
            case "watch":
                return Op(f=kind, key=prefix, value={"keys": keys})
            case "watch-key":
                return Op(f="watch", key=keys[0], value={"keys": keys[:1]})
        return Op(f="entry", key=key)

    def _put(self, key: str, value: int, conditional: bool) -> Op:
        ttl_ms = self._mix.ttl_ms if key.endswith(self._mix.expiring) else 0
        return Op(f="put", key=key, value={"value": value, "ttl_ms": ttl_ms, "conditional": conditional})

    def change(self, op: Op) -> Steps:
        asked = op.value or {}
        return {**asked, **(yield from self._result(op, asked))}

    def _result(self, op: Op, asked: dict[str, Any]) -> Steps:
        match op.f:
            case "put":
                after = (yield Call("read_entry", op.key))[1] if asked["conditional"] else None
                revision = yield Call("put_if", op.key, (asked["value"], after, asked["ttl_ms"]))
                return {"revision": revision, "after": after}
            case "txn":
                afters = dict.fromkeys(asked["keys"])
                for key in afters if asked["conditional"] else ():
                    afters[key] = (yield Call("read_entry", key))[1]
                revisions = yield Call("put_all", op.key, (asked["value"], afters))
                return {"revisions": revisions, "afters": afters}
            case "remove":
                yield Call("delete" if asked["keys"] == [op.key] else "delete_prefix", op.key)
                return {}
            case "stale":
                return {"value": (yield Call("stale_read", op.key, (asked["stale_ms"],)))}
            case "scan":
                return {"entries": (yield Call("scan", op.key, (asked["after"], asked["before"])))}
            case "watch":
                return (yield from self._watch(op.key, asked["keys"] == [op.key], asked.get("expiring", ())))
        entry = yield Call("read_entry", op.key)
        if op.f == "renew" and entry[0] is not None:
            yield Call("renew", op.key, (entry[1], asked["ttl_ms"]))
        return {"entry": entry}

    def _watch(self, key: str | None, exact: bool, expiring: Sequence[str]) -> Steps:
        """Continues the watch that has rested longest, so that watches outlive connections and move between
        nodes. To wait until the `expiring` keys are reported as gone, it continues the latest one instead,
        which has the fewest keys left to read."""
        resting = self._resting[key]
        saved = (resting.pop() if expiring else resting.popleft()) if resting else {}
        events, patience = [], PATIENCE
        try:
            while True:
                seen = yield Call("watch", key, (exact, saved))
                events += seen["events"]
                view = seen["view"]
                patience -= view is not None
                if (
                    view is None
                    or not patience
                    or all(view.get(each, [None])[0] is None for each in expiring)
                ):
                    return {"events": events, "view": view}
        finally:
            resting.append(saved)

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """The watches come first, because a read deletes a key that the nodes have failed to expire. The last
        writes need a value that no other has, even if this is called twice in a run."""
        writes = [op for op in history if op.f in ("put", "txn") and op.process != NEMESIS]
        written = list(dict.fromkeys([key for op in writes for key in op.value.get("keys", [op.key])]))
        watched = dict.fromkeys(
            [op.key for op in history if op.f == "watch" and (op.key or "").endswith("/")]
        )
        returning = written[:RETURNING] if self.name == "revisions" else []
        return phases(
            AskAll([self._last_watch(prefix or "") for prefix in watched if self._right_clocks]),
            each_node(ask_every_key("entry", written)),
            sequence(*[once(self._put(key, -len(history), True)) for key in returning]),
        )

    def unread(self, history: Sequence[Op]) -> Unread | None:
        """The last writes have negative values, and only show the revisions with which keys return."""

        def changes(op: Op) -> list[Key]:
            is_write = op.f in ("put", "txn") and op.value["value"] > 0
            return op.value.get("keys", [op.key]) if is_write else []

        return find_unread(history, changes, key_shown_by("entry"))

    def _last_watch(self, prefix: str) -> Op:
        keys, expiring = ([prefix + name for name in names] for names in (NAMES, self._mix.expiring))
        return Op(f="watch", key=prefix, value={"keys": keys, "expiring": expiring})

    def keys(self, op: Op) -> tuple[str, ...]:
        if op.f == "txn":
            return tuple(op.value["keys"])
        return super().keys(op) if (op.key or "").endswith(NAMES) else ALL_RANGES

    def is_read_only(self, op: Op) -> bool:
        return op.f not in ("put", "txn", "renew", "remove")

    def checkers(self) -> list[Checker]:
        return [Revisions(self._right_clocks)]
