"""Finds the keys that a Redis command uses, and the time to live that it sets."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from stormcellar.harness.statements.accesses import EVERYTHING, Access, Use


def _table(use: Use, keys: slice | str, names: str) -> dict[str, tuple[Use, slice | str]]:
    return dict.fromkeys(names.split(), (use, keys))


_COMMANDS: Final = {
    **_table("read", slice(0), "DISCARD ECHO EXEC INFO MULTI TIME UNSUBSCRIBE PUNSUBSCRIBE UNWATCH WAIT"),
    **_table(
        "read",
        slice(1),
        """BITCOUNT BITPOS DUMP EXPIRETIME GET GETBIT GETRANGE HEXISTS HGET HGETALL HKEYS HLEN HMGET HSCAN
        HSTRLEN HVALS LINDEX LLEN LPOS LRANGE PTTL SCARD SISMEMBER SMEMBERS SMISMEMBER SRANDMEMBER SSCAN
        STRLEN TTL TYPE XLEN XPENDING XRANGE XREVRANGE ZCARD ZCOUNT ZMSCORE ZRANGE ZRANGEBYLEX ZRANGEBYSCORE
        ZRANK ZREVRANGE ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE""",
    ),
    **_table("read", slice(None), "EXISTS MGET PFCOUNT SDIFF SINTER SUBSCRIBE SUNION WATCH"),
    **_table("read", EVERYTHING, "DBSIZE KEYS PSUBSCRIBE RANDOMKEY SCAN"),
    **_table("read", "counted", "EVAL_RO EVALSHA_RO FCALL_RO"),
    **_table("read", "streams", "XREAD"),
    **_table(
        "write",
        slice(1),
        """APPEND BITFIELD DECR DECRBY EXPIRE EXPIREAT GETDEL GETEX GETSET HDEL HINCRBY HINCRBYFLOAT HMSET
        HSET HSETNX INCR INCRBY INCRBYFLOAT LINSERT LPOP LPUSH LPUSHX LREM LSET LTRIM PERSIST PEXPIRE
        PEXPIREAT PFADD PSETEX PUBLISH RESTORE RPOP RPUSH RPUSHX SADD SET SETBIT SETEX SETNX SETRANGE SPOP
        SREM XACK XADD XAUTOCLAIM XCLAIM XDEL XTRIM ZADD ZINCRBY ZPOPMAX ZPOPMIN ZREM ZREMRANGEBYLEX
        ZREMRANGEBYRANK ZREMRANGEBYSCORE""",
    ),
    **_table("write", slice(1, 2), "XGROUP"),
    **_table("write", slice(2), "BLMOVE BRPOPLPUSH COPY LMOVE RENAME RENAMENX RPOPLPUSH SMOVE"),
    **_table("write", slice(None), "DEL PFMERGE SDIFFSTORE SINTERSTORE SUNIONSTORE UNLINK"),
    **_table("write", slice(-1), "BLPOP BRPOP BZPOPMAX BZPOPMIN"),
    **_table("write", slice(None, None, 2), "MSET MSETNX"),
    **_table("write", "counted", "BLMPOP BZMPOP EVAL EVALSHA FCALL"),
    **_table("write", "streams", "XREADGROUP"),
}
"""What each command does, and which of its arguments are keys. `counted` keys follow their number, which is
the second argument, and `streams` are the first half of what follows the word `STREAMS`."""
_UNITS_S: Final = {"EX": 1.0, "PX": 0.001, "EXPIRE": 1.0, "PEXPIRE": 0.001, "SETEX": 1.0, "PSETEX": 0.001}


def accesses(words: Sequence[str]) -> list[Access]:
    """A command that is not known counts as a write of everything. A script may use any key, beside those
    that it declares."""
    use, place = _COMMANDS.get(words[0].upper(), ("write", EVERYTHING))
    arguments, upper = words[1:], [word.upper() for word in words[1:]]
    keys: Sequence[str] = []
    if isinstance(place, slice):
        return [Access(use, key) for key in arguments[place]]
    if place == "counted" and arguments[1:] and arguments[1].isdecimal():
        keys = arguments[2 : 2 + int(arguments[1])]
        if words[0].upper().startswith(("EVAL", "FCALL")):
            keys = [*keys, EVERYTHING]
    elif place == "streams" and "STREAMS" in upper:
        rest = arguments[upper.index("STREAMS") + 1 :]
        keys = rest[: len(rest) // 2]
    return [Access(use, key) for key in keys or [EVERYTHING]]


def times_to_live_s(words: Sequence[str]) -> list[float]:
    """Includes the idle time after which an entry of a stream is claimed."""
    name = words[0].upper()
    if name in ("XAUTOCLAIM", "XCLAIM"):
        return [int(amount) / 1000 for amount in words[4:5] if amount.isdecimal()]
    options = words[3:] if name == "SET" else words[2:] if name == "GETEX" else [name, *words[2:3]]
    return [
        int(amount) * _UNITS_S[unit.upper()]
        for unit, amount in pairwise(options)
        if unit.upper() in _UNITS_S and amount.isdecimal()
    ]
