"""The table of the commands that only need a draft, and can therefore be part of a transaction or a
script."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, NamedTuple

from stormcellar.store.resp import expiry, greeting, keys, strings
from stormcellar.store.resp.draft import Draft
from stormcellar.store.resp.expiry import EX, EXAT, PX, PXAT
from stormcellar.store.resp.wire import Reply, Words

NO_KEY: Final = slice(0)
FIRST: Final = slice(1, 2)
FIRST_TWO: Final = slice(1, 3)
ALL: Final = slice(1, None)
PAIRS: Final = slice(1, None, 2)


class OnDraft(NamedTuple):
    """`keys` selects the words that are keys."""

    arity: int
    run: Callable[[Draft, Words], Awaitable[Reply]]
    only_reads: bool = False
    keys: slice = FIRST


def fits(arity: int, words: Words) -> bool:
    """As in Redis, `arity` counts all words of a command, and a negative one is the minimum."""
    return len(words) == arity or 0 < -arity <= len(words)


DATA_COMMANDS: Final = {
    b"GET": OnDraft(2, strings.get, only_reads=True),
    b"MGET": OnDraft(-2, strings.mget, only_reads=True, keys=ALL),
    b"STRLEN": OnDraft(2, strings.strlen, only_reads=True),
    b"SET": OnDraft(-3, strings.set_),
    b"SETNX": OnDraft(3, strings.msetnx),
    b"SETEX": OnDraft(4, partial(strings.setex, EX)),
    b"PSETEX": OnDraft(4, partial(strings.setex, PX)),
    b"GETSET": OnDraft(3, strings.getset),
    b"GETDEL": OnDraft(2, strings.getdel),
    b"GETEX": OnDraft(-2, strings.getex),
    b"MSET": OnDraft(-3, strings.mset, keys=PAIRS),
    b"MSETNX": OnDraft(-3, strings.msetnx, keys=PAIRS),
    b"APPEND": OnDraft(3, strings.append),
    b"INCR": OnDraft(2, partial(strings.increment, 1)),
    b"INCRBY": OnDraft(3, partial(strings.increment, 1)),
    b"DECR": OnDraft(2, partial(strings.increment, -1)),
    b"DECRBY": OnDraft(3, partial(strings.increment, -1)),
    b"INCRBYFLOAT": OnDraft(3, strings.incrbyfloat),
    b"DELEX": OnDraft(-2, strings.delex),
    b"DELIFEQ": OnDraft(3, strings.delifeq),
    b"DEL": OnDraft(-2, keys.delete, keys=ALL),
    b"UNLINK": OnDraft(-2, keys.delete, keys=ALL),
    b"EXISTS": OnDraft(-2, keys.exists, only_reads=True, keys=ALL),
    b"TYPE": OnDraft(2, keys.type_, only_reads=True),
    b"RENAME": OnDraft(3, keys.rename, keys=FIRST_TWO),
    b"RENAMENX": OnDraft(3, keys.renamenx, keys=FIRST_TWO),
    b"EXPIRE": OnDraft(-3, partial(expiry.expire, EX)),
    b"PEXPIRE": OnDraft(-3, partial(expiry.expire, PX)),
    b"EXPIREAT": OnDraft(-3, partial(expiry.expire, EXAT)),
    b"PEXPIREAT": OnDraft(-3, partial(expiry.expire, PXAT)),
    b"TTL": OnDraft(2, partial(expiry.ttl, EX), only_reads=True),
    b"PTTL": OnDraft(2, partial(expiry.ttl, PX), only_reads=True),
    b"EXPIRETIME": OnDraft(2, partial(expiry.ttl, EXAT), only_reads=True),
    b"PEXPIRETIME": OnDraft(2, partial(expiry.ttl, PXAT), only_reads=True),
    b"PERSIST": OnDraft(2, expiry.persist),
    b"PING": OnDraft(-1, greeting.ping, only_reads=True, keys=NO_KEY),
    b"ECHO": OnDraft(2, greeting.ping, only_reads=True, keys=NO_KEY),
    b"SELECT": OnDraft(2, greeting.select, only_reads=True, keys=NO_KEY),
    b"TIME": OnDraft(1, expiry.time, only_reads=True, keys=NO_KEY),
}
