"""The commands that read and write values. Each raises its `CommandError` before it changes the draft."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from stormcellar.store.resp.arguments import INTEGERS, float_sum, integer_of, key_of
from stormcellar.store.resp.draft import ABSENT, Content, Draft
from stormcellar.store.resp.errors import SYNTAX, CommandError, shown, unsupported, wrong_count
from stormcellar.store.resp.expiry import SCALES, Expiry, Scale
from stormcellar.store.resp.wire import Reply, Words

DIGESTS: Final = (b"IFDEQ", b"IFDNE")
COMPARISONS: Final = (b"IFEQ", b"IFNE", *DIGESTS)
SET_OPTIONS: Final = {
    **dict.fromkeys((b"NX", b"XX", *COMPARISONS), "condition"),
    **dict.fromkeys((b"KEEPTTL", *SCALES), "expiry"),
    b"GET": "get",
}
"""The group of each option. Those of one group exclude each other."""
GETEX_OPTIONS: Final = dict.fromkeys((b"PERSIST", *SCALES), "expiry")


class Option(NamedTuple):
    name: bytes
    argument: bytes


def _options(words: Words, groups: Mapping[bytes, str]) -> dict[str, Option]:
    """The given options by their groups."""
    options: dict[str, Option] = {}
    rest = iter(words)
    for word in rest:
        name = word.upper()
        argument = next(rest, None) if name in SCALES or name in COMPARISONS else b""
        group = groups.get(name)
        if group is None or argument is None or (group in options and options[group].name != name):
            raise CommandError(SYNTAX)
        options[group] = Option(name, argument)
    return options


def _expiry(command: bytes, option: Option | None) -> Expiry | None:
    if option is None or option.name not in SCALES:
        return None
    return Expiry.parse(command, SCALES[option.name], option.argument)


def _holds(condition: Option, value: bytes | None) -> bool:
    match condition.name:
        case b"NX":
            return value is None
        case b"XX":
            return value is not None
        case b"IFEQ":
            return value == condition.argument
        case b"IFNE":
            return value != condition.argument
    raise unsupported(f"the option {shown(condition.name)}", "compare the value with IFEQ or IFNE")


async def get(draft: Draft, words: Words) -> Reply:
    return (await draft.get(key_of(words[1]))).value


async def mget(draft: Draft, words: Words) -> Reply:
    return await draft.values([key_of(word) for word in words[1:]])


async def strlen(draft: Draft, words: Words) -> Reply:
    return len((await draft.get(key_of(words[1]))).value or b"")


async def set_(draft: Draft, words: Words) -> Reply:
    key, value, options = key_of(words[1]), words[2], _options(words[3:], SET_OPTIONS)
    expiry = _expiry(words[0], options.get("expiry"))
    is_allowed = "condition" not in options or _holds(options["condition"], (await draft.get(key)).value)
    reply: Reply = "OK" if is_allowed else None
    if "get" in options:
        reply = (await draft.get(key)).value
    if not is_allowed:
        return reply
    if expiry is not None:
        draft.put(key, await expiry.applied(draft, value))
    elif "expiry" in options:  # KEEPTTL
        draft.put(key, (await draft.get(key))._replace(value=value))
    else:
        draft.put(key, Content(value))
    return reply


async def setex(scale: Scale, draft: Draft, words: Words) -> Reply:
    command, key, time, value = words
    draft.put(key_of(key), await Expiry.parse(command, scale, time).applied(draft, value))
    return "OK"


async def getset(draft: Draft, words: Words) -> Reply:
    return await set_(draft, [*words, b"GET"])


async def mset(draft: Draft, words: Words) -> Reply:
    for key, value in _pairs(words).items():
        draft.put(key, Content(value))
    return "OK"


async def msetnx(draft: Draft, words: Words) -> Reply:
    for key in _pairs(words):
        if await draft.exists(key):
            return 0
    await mset(draft, words)
    return 1


def _pairs(words: Words) -> dict[str, bytes]:
    if len(words) % 2 == 0:
        raise wrong_count(shown(words[0].lower()))
    return dict(zip(map(key_of, words[1::2]), words[2::2], strict=True))


async def getdel(draft: Draft, words: Words) -> Reply:
    key = key_of(words[1])
    value = (await draft.get(key)).value
    if value is not None:
        draft.put(key, ABSENT)
    return value


async def getex(draft: Draft, words: Words) -> Reply:
    key, option = key_of(words[1]), _options(words[2:], GETEX_OPTIONS).get("expiry")
    old = await draft.get(key)
    if old.value is None or option is None:
        return old.value
    if (expiry := _expiry(words[0], option)) is not None:
        draft.put(key, await expiry.applied(draft, old.value))
    elif old.expires:  # PERSIST
        draft.put(key, Content(old.value))
    return old.value


async def delex(draft: Draft, words: Words) -> Reply:
    if len(words) not in (2, 4):
        raise wrong_count("delex")
    key = key_of(words[1])
    value = (await draft.get(key)).value
    if value is None:
        return 0
    if len(words) == 4:
        condition = Option(words[2].upper(), words[3])
        if condition.name not in COMPARISONS:
            raise CommandError("ERR Invalid condition. Use IFEQ or IFNE")
        if not _holds(condition, value):
            return 0
    draft.put(key, ABSENT)
    return 1


async def delifeq(draft: Draft, words: Words) -> Reply:
    """Valkey's name for DELEX with IFEQ."""
    command, key, value = words
    return await delex(draft, [command, key, b"IFEQ", value])


async def append(draft: Draft, words: Words) -> Reply:
    key = key_of(words[1])
    old = await draft.get(key)
    value = (old.value or b"") + words[2]
    draft.put(key, old._replace(value=value))
    return len(value)


async def increment(sign: int, draft: Draft, words: Words) -> Reply:
    key = key_of(words[1])
    step = sign * integer_of(words[2]) if len(words) > 2 else sign
    if step not in INTEGERS:
        raise CommandError("ERR decrement would overflow")
    old = await draft.get(key)
    total = step if old.value is None else integer_of(old.value) + step
    if total not in INTEGERS:
        raise CommandError("ERR increment or decrement would overflow")
    draft.put(key, old._replace(value=b"%d" % total))
    return total


async def incrbyfloat(draft: Draft, words: Words) -> Reply:
    key = key_of(words[1])
    old = await draft.get(key)
    total = float_sum(b"0" if old.value is None else old.value, words[2])
    draft.put(key, old._replace(value=total))
    return total
