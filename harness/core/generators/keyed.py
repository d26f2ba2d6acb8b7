"""Operations on a few keys at a time, each value written once.

Clients compete for the current keys. After enough successful operations new keys replace them, so that each
key's history remains small enough for the checker (after jepsen.tests.linearizable-register). Failed
operations do not count, so that the keys from before a crash are read after it.

In a rush (`harness/core/generators/rush.py`) most operations are writes to a key of the client's own. It is
not written again, so that the final reads show the effect of the fault on it.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator
from stormcellar.harness.core.generators.seeded import mix64

KEYS_IN_USE: Final = 5
ANSWERS_PER_KEY: Final = 100

UNIQUE: Final = frozenset({"write", "put", "append", "add", "increment", "enqueue", "push", "insert"})
"""Operations with a value: a number that is used once."""


class Keyed(Struct, frozen=True):
    """Endless operations of the kinds `fs`, each with equal probability. `latest` has the last known values
    of the current keys, so that some cas operations succeed. `amount`: the value of each `add`, instead of a
    unique one. One write in `fresh_one_in` goes to a key that is never written again; 0 means none. All keys
    end in `suffix`."""

    fs: tuple[str, ...]
    seed: int
    prefix: str = "k"
    count: int = 0
    answered: int = 0
    latest: tuple[tuple[str, int], ...] = ()
    amount: int | None = None
    fresh_one_in: int = 0
    suffix: str = ""

    def op(self, ctx: Context) -> Answer:
        if not ctx.free:
            return PENDING
        draw = mix64(self.seed, self.count)
        thread = ctx.free[0]
        first = self.answered // (KEYS_IN_USE * ANSWERS_PER_KEY) * KEYS_IN_USE
        key = f"{self.prefix}{first + draw % KEYS_IN_USE}"
        f = self.fs[(draw >> 32) % len(self.fs)]
        if ctx.rush and (draw >> 16) % 4 and (writes := [f for f in self.fs if f in UNIQUE]):
            f, key = writes[0], f"{self.prefix}-{ctx.time // 1_000_000_000}s-{thread}"
        elif self.fresh_one_in and f in UNIQUE and (draw >> 48) % self.fresh_one_in == 0:
            key = f"{self.prefix}-{self.count}"
        key += self.suffix
        op = Op(time=ctx.time, process=ctx.processes[thread], f=f, key=key, value=self._value(f, key, draw))
        return op, replace(self, count=self.count + 1)

    def _value(self, f: str, key: str, draw: int) -> Any:
        unique = self.count + 1
        element = 1 + (draw >> 16) % unique
        match f:
            case "cas":
                return [dict(self.latest).get(key), unique]
            case "contains":
                return [element, None]
            case "remove":
                return element
            case "add" if self.amount is not None:
                return self.amount
        return unique if f in UNIQUE else None

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.type != "ok" or event.key is None:
            return self
        value = event.value[1] if event.f == "cas" else event.value
        latest = self.latest
        is_fresh = self.fresh_one_in and event.key.startswith(f"{self.prefix}-")
        if isinstance(value, int) and "cas" in self.fs and not is_fresh:
            others = [item for item in latest if item[0] != event.key]
            latest = (*others, (event.key, value))[-KEYS_IN_USE:]
        return replace(self, answered=self.answered + 1, latest=latest)
