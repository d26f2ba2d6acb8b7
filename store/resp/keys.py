"""The commands that handle keys without looking at their values."""

from __future__ import annotations

from stormcellar.store.resp.arguments import key_of
from stormcellar.store.resp.draft import ABSENT, Draft
from stormcellar.store.resp.errors import CommandError
from stormcellar.store.resp.wire import Reply, Words


async def delete(draft: Draft, words: Words) -> Reply:
    count = 0
    for key in map(key_of, words[1:]):
        if await draft.exists(key):
            draft.put(key, ABSENT)
            count += 1
    return count


async def exists(draft: Draft, words: Words) -> Reply:
    if len(words) == 2:  # this read may be stale
        return (await draft.get(key_of(words[1]))).value is not None
    return sum([await draft.exists(key_of(word)) for word in words[1:]])


async def type_(draft: Draft, words: Words) -> Reply:
    return "string" if await exists(draft, words) else "none"


async def rename(draft: Draft, words: Words) -> Reply:
    source, target = map(key_of, words[1:])
    content = await draft.get(source)
    if content.value is None:
        raise CommandError("ERR no such key")
    if source != target:
        draft.put(source, ABSENT)
        draft.put(target, content)
    return "OK"


async def renamenx(draft: Draft, words: Words) -> Reply:
    source, target = map(key_of, words[1:])
    if (await draft.get(source)).value is not None and await draft.exists(target):
        return 0
    await rename(draft, words)
    return 1
