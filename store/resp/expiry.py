"""The four ways to give an expiry, and the commands that set and read one.

A deadline that is given as a moment, or that `KEEPTTL`, `RENAME` or `INCRBYFLOAT` carries over, becomes later
by the time that the write takes. Those three can also undo a simultaneous `kv expire`, because that keeps the
key's revision.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from stormcellar.store.core.messages import TTL_MS_MAX
from stormcellar.store.resp.arguments import INTEGERS, integer_of, key_of
from stormcellar.store.resp.draft import ABSENT, Content, Draft
from stormcellar.store.resp.errors import CommandError, shown, unsupported
from stormcellar.store.resp.wire import Reply, Words


class Scale(NamedTuple):
    unit_ms: int
    is_absolute: bool


EX: Final = Scale(1_000, is_absolute=False)
PX: Final = Scale(1, is_absolute=False)
EXAT: Final = Scale(1_000, is_absolute=True)
PXAT: Final = Scale(1, is_absolute=True)
SCALES: Final = {b"EX": EX, b"PX": PX, b"EXAT": EXAT, b"PXAT": PXAT}


class Expiry(NamedTuple):
    ms: int
    is_absolute: bool

    @classmethod
    def parse(cls, command: bytes, scale: Scale, word: bytes, is_positive: bool = True) -> Expiry:
        ms = integer_of(word) * scale.unit_ms
        if ms not in INTEGERS or (is_positive and ms <= 0):
            raise CommandError(f"ERR invalid expire time in '{shown(command.lower())}' command")
        return cls(ms, scale.is_absolute)

    async def applied(self, draft: Draft, value: bytes) -> Content:
        """The content of a key with this expiry. It is absent if the time has passed."""
        left_ms = self.ms - await draft.now_ms() if self.is_absolute else self.ms
        if left_ms <= 0:
            return ABSENT
        if left_ms > TTL_MS_MAX:
            raise unsupported("an expiry that is over ten years away", "leave it out to keep the key")
        return Content(value, expires_ms=self.ms) if self.is_absolute else Content(value, ttl_ms=self.ms)


async def expire(scale: Scale, draft: Draft, words: Words) -> Reply:
    key, conditions = key_of(words[1]), _conditions(words[3:])
    expiry = Expiry.parse(words[0], scale, words[2], is_positive=False)
    old = await draft.get(key)
    if old.value is None or not await _may_replace(draft, old, expiry, conditions):
        return 0
    draft.put(key, await expiry.applied(draft, old.value))
    return 1


def _conditions(words: Words) -> set[bytes]:
    for word in words:
        if word.upper() not in (b"NX", b"XX", b"GT", b"LT"):
            raise CommandError(f"ERR Unsupported option {shown(word)}")
    conditions = {word.upper() for word in words}
    if conditions > {b"NX"}:
        raise CommandError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if conditions >= {b"GT", b"LT"}:
        raise CommandError("ERR GT and LT options at the same time are not compatible")
    return conditions


async def _may_replace(draft: Draft, old: Content, expiry: Expiry, conditions: set[bytes]) -> bool:
    if not old.expires:
        return conditions.isdisjoint((b"XX", b"GT"))
    if conditions.isdisjoint((b"GT", b"LT")):
        return b"NX" not in conditions
    new_ms = expiry.ms if expiry.is_absolute else await draft.now_ms() + expiry.ms
    old_ms = await draft.deadline_ms(old)
    return new_ms > old_ms if b"GT" in conditions else new_ms < old_ms


async def ttl(scale: Scale, draft: Draft, words: Words) -> Reply:
    content = await draft.get(key_of(words[1]))
    if content.value is None:
        return -2
    if not content.expires:
        return -1
    ms = await draft.deadline_ms(content)
    if not scale.is_absolute:
        ms = max(ms - await draft.now_ms(), 0)
    return (ms + scale.unit_ms // 2) // scale.unit_ms


async def persist(draft: Draft, words: Words) -> Reply:
    key = key_of(words[1])
    old = await draft.get(key)
    if old.expires:
        draft.put(key, Content(old.value))
    return old.expires


async def time(draft: Draft, words: Words) -> Reply:
    seconds, ms = divmod(await draft.now_ms(), 1_000)
    return [b"%d" % seconds, b"%d" % (ms * 1_000)]
