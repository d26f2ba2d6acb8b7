"""The responses to commands that the port lacks.

A command that Redis would run is `UNSUPPORTED`. Any other gets Redis' own error, which clients look for when
they try out newer commands. The lists are those of the version that the port claims to be.
"""

from __future__ import annotations

from typing import Final

from stormcellar.store.resp.errors import CommandError, Refused, RespError, shown
from stormcellar.store.resp.wire import Words

OF_REDIS: Final = frozenset(
    b"""
    acl append asking auth bgrewriteaof bgsave bitcount bitfield bitfield_ro bitop bitpos blmove blmpop
    blpop brpop brpoplpush bzmpop bzpopmax bzpopmin client cluster command config copy dbsize debug decr
    decrby del discard dump echo eval eval_ro evalsha evalsha_ro exec exists expire expireat expiretime
    failover fcall fcall_ro flushall flushdb function geoadd geodist geohash geopos georadius georadius_ro
    georadiusbymember georadiusbymember_ro geosearch geosearchstore get getbit getdel getex getrange
    getset hdel hello hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan
    hset hsetnx hstrlen hvals incr incrby incrbyfloat info keys lastsave latency lcs lindex linsert llen
    lmove lmpop lolwut lpop lpos lpush lpushx lrange lrem lset ltrim memory mget migrate module monitor
    move mset msetnx multi object persist pexpire pexpireat pexpiretime pfadd pfcount pfdebug pfmerge
    pfselftest ping psetex psubscribe psync pttl publish pubsub punsubscribe quit randomkey readonly
    readwrite rename renamenx replconf replicaof reset restore restore-asking role rpop rpoplpush rpush
    rpushx sadd save scan scard script sdiff sdiffstore select set setbit setex setnx setrange shutdown
    sinter sintercard sinterstore sismember slaveof slowlog smembers smismember smove sort sort_ro spop
    spublish srandmember srem sscan ssubscribe strlen subscribe substr sunion sunionstore sunsubscribe
    swapdb sync time touch ttl type unlink unsubscribe unwatch wait watch xack xadd xautoclaim xclaim xdel
    xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim zadd zcard zcount zdiff
    zdiffstore zincrby zinter zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember
    zrange zrangebylex zrangebyscore zrangestore zrank zrem zremrangebylex zremrangebyrank
    zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion zunionstore
    """.split()
)
MISSING_SUBCOMMANDS: Final = {
    b"client": b"""
    caching getredir help info kill list no-evict pause reply tracking trackinginfo unblock unpause
    """.split(),
    b"script": b"debug help kill".split(),
    b"sentinel": b"""
    ckquorum config debug failover flushconfig help info-cache is-master-down-by-addr monitor myid
    pending-scripts remove reset set simulate-failure
    """.split(),
}


def is_of_redis(name: bytes) -> bool:
    return name.lower() in OF_REDIS


def unknown_command(name: bytes) -> Refused:
    if name.lower() == b"cluster":
        return Refused("ERR This instance has cluster support disabled")
    code = "UNSUPPORTED" if is_of_redis(name) else "ERR"
    return Refused(
        f"{code} unknown command '{shown(name)}'; Stormcellar has strings, expiry, transactions and "
        "scripts, but no other types or channels (see COMMAND LIST)"
    )


def unknown_subcommand(words: Words, supported: str) -> RespError:
    text = f"unknown subcommand or wrong arguments for '{shown(words[1])}'; Stormcellar supports {supported}"
    if words[1].lower() in MISSING_SUBCOMMANDS[words[0].lower()]:
        return Refused(f"UNSUPPORTED {text}")
    return CommandError(f"ERR {text}")
