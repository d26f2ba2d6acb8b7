"""The commands of Redis and Valkey, as `redis-cli` takes them. A server refuses those of other releases.

A script keeps to one type of value, because most commands would fail on any other. The commands of a
transaction are separated by ` ; `. `DB0` stands for the number of the namespace's database, `DB1` for a
second one that belongs to it, and `LIB0` for its name, with which its libraries and functions begin.

`redis_documented.py` makes further commands from the server's own documentation.

A dump has the values, their deadlines, the libraries, and the groups and counters of streams. It omits
encodings, and the times at which a node has last seen a consumer.
"""

from random import Random
from typing import Any

from stormcellar.systems import Templates

VALUES: dict[str, Any] = {
    "value": ["v1", "v2", "1", "-1", "1.5", "<integer>", '""', r'"\x00\xff\r\n"', "<<long>|<large>>"],
    "member": ["m1", "m1", "m1", "m2", "m2", "m3", "1", "2", "-70000", "<long>"],
    "long": ["w1" * 35],
    "integer": "0 1 1 2 -1 007 128 70000 4294967296 9223372036854775807 -9223372036854775808",
    "float": "0 -0 1 2 -1 0.1 1.5 1e-300 1e308 9007199254740993 inf inf -inf",
    "count": "0 1 1 1 2 2 3 100 -1",
    "index": "0 0 1 1 2 5 -1 -1 -2 100 -100",
    "offset": "0 0 1 2 3 7 8 100 5000 70000 -1",
    "seconds": "0 -1 80000000 90000000 90000000",
    "ms": "0 -1 80000000000 90000000001 90000000001",
    "at": "0 1 4000000000 4100000000 4100000000",
    "at_ms": "0 1 4000000000000 4100000000001 4100000000001",
    "expiry": ["EX <seconds>", "PX <ms>", "EXAT <at>", "PXAT <at_ms>"],
    "condition": "NX XX GT LT",
    "timeout": "0.002",
}
ANY_TYPE = """
<DEL <key> <key?>|UNLINK <key>|PERSIST <key>|PERSIST <key>|FLUSHDB <flush?>>
<RENAME|RENAMENX|COPY> <key> <key>
<COPY <key> <key> REPLACE|EVAL <restore> 2 <key> <key>>
<EXPIRE <key> <seconds>|PEXPIRE <key> <ms>|EXPIREAT <key> <at>|PEXPIREAT <key> <at_ms>> <condition?>
MULTI ; <own> ; <own> ; <EXEC|EXEC|EXEC|DISCARD>
EVAL "return redis.call(unpack(ARGV))" 0 <own>
<MOVE <key> DB1|COPY <key> <key> DB DB1 <REPLACE|>|SWAPDB DB0 DB1>
<<load>|<call>|<load> ; <call>|<load> ; <call>|FUNCTION DELETE LIB0_f<1|2>>
"""
LOAD = (
    r'FUNCTION LOAD <REPLACE|> "#!lua name=LIB0_f<1|1|2>\n'
    "redis.register_function{function_name='LIB0_u<1|1|1|2>', flags={<'allow-oom'|'no-writes'|||>}, "
    'callback=function(keys, words) return redis.call(unpack(words)) end}"'
)
RESTORE = "\"return redis.call('RESTORE', KEYS[2], <ms>, redis.call('DUMP', KEYS[1]), 'REPLACE')\""
SORT = "SORT <key> <ALPHA|ALPHA|BY nosort|BY w*|> <DESC|> <LIMIT <index> <count>|> STORE <k1|k2>"


def _of_type(letter: str, lines: str, opening: str = "", **values: Any) -> Templates:
    """Each type has keys of its own, and all share `k1`."""
    return Templates(
        lines + lines + ANY_TYPE,
        opening,
        key=f"{letter}1 " * 7 + f"{letter}2 {letter}2 k1",
        own=[line.strip() for line in lines.strip().splitlines()],
        flush="SYNC ASYNC",
        restore=[RESTORE],
        load=[LOAD],
        call=["FCALL LIB0_u1 0 <own>"],
        **(VALUES | values),
    ).with_contention(f"{opening}\n<own>\n<own>\n<DEL <key>|UNLINK <key>|RENAME <key> <key>|FLUSHDB ASYNC>")


STRINGS = _of_type(
    "s",
    """
    SET <key> <value> <NX|XX||> <GET||> <<expiry>|KEEPTTL|>
    SET <key> <value> <IFEQ|IFNE> <value> <GET|> <expiry?>
    <SETNX|GETSET|APPEND|APPEND> <key> <value>
    <SETEX <key> <seconds>|PSETEX <key> <ms>> <value>
    <MSET|MSETNX> <key> <value> <key> <value>
    MSETEX 2 <key> <value> <key> <value> <NX|XX||> <<expiry>|KEEPTTL|>
    SETRANGE <key> <offset> <value>
    GETEX <key> <<expiry>|PERSIST>
    GETDEL <key>
    DELEX <key> <IFEQ|IFNE> <value>
    DELIFEQ <key> <value>
    <INCR <key>|DECR <key>|INCRBY <key> <integer>|DECRBY <key> <integer>>
    INCRBYFLOAT <key> <float>
    INCREX <key> <BYFLOAT <float>|BYINT <integer>|> <SATURATE|> <bound?> <<expiry>|<expiry> ENX|PERSIST|>
    """,
    bound=["<LBOUND|UBOUND> <integer>"],
)
BITS = _of_type(
    "b",
    """
    SETBIT <key> <offset> <0|1>
    BITFIELD <key> <field> <field?>
    BITOP <AND|OR|XOR|DIFF|DIFF1|ANDOR|ONE> <key> <key> <key>
    BITOP NOT <key> <key>
    PFADD <p1|p2> <member?> <member?> <value?>
    PFMERGE <p1|p2|p3> <p1|p2|p1 p2|>
    PFCOUNT <p1|p2|p1 p2>
    """,
    field=["OVERFLOW <WRAP|SAT|FAIL> <SET|INCRBY> <u1|u4|i8|u63|i64> <<offset>|#2> <integer>"],
)
LISTS = _of_type(
    "l",
    f"""
    <LPUSH|RPUSH> <key> <value> <value> <value?>
    <LPUSHX|RPUSHX> <key> <value>
    <LPOP|RPOP> <key> <count?>
    <BLPOP|BRPOP> <key> <key> <timeout>
    <LMPOP|BLMPOP <timeout>> 2 <key> <key> <side> <COUNT <count>|>
    <LMOVE <key> <key> <side> <side>|BLMOVE <key> <key> <side> <side> <timeout>>
    <RPOPLPUSH <key> <key>|BRPOPLPUSH <key> <key> <timeout>>
    LINSERT <key> <BEFORE|AFTER> <value> <value>
    <LSET|LREM> <key> <index> <value>
    LTRIM <key> <index> <index>
    EVAL "return redis.call('RPUSH', KEYS[1], string.rep('x', <4096|9000|70000>))" 1 <key>
    {SORT}
    """,
    "RPUSH l1 v1 v2 <value> <value> <value>",
    side="LEFT RIGHT",
)
SETS = _of_type(
    "e",
    f"""
    SADD <key> <member> <member?> <member?>
    SADD <key> <integer> <integer> <integer>
    SREM <key> <member> <integer?>
    SPOP <key> <<count>|>
    SMOVE <key> <key> <member>
    <SDIFFSTORE|SINTERSTORE|SUNIONSTORE> <key> <key> <key?>
    {SORT}
    """,
    "SADD e1 1 2 <member> <integer>",
)
HASHES = _of_type(
    "h",
    """
    <HSET|HMSET> <key> <member> <value> <member> <value>
    HSETNX <key> <member> <value>
    HDEL <key> <member> <member?>
    HINCRBY <key> <member> <integer>
    HINCRBYFLOAT <key> <member> <float>
    <HEXPIRE <key> <seconds>|HPEXPIRE <key> <ms>> <condition?> <fields>
    <HEXPIREAT <key> <at>|HPEXPIREAT <key> <at_ms>> <condition?> <fields>
    <HPERSIST|HGETDEL> <key> <fields>
    HGETEX <key> <<expiry>|PERSIST> <fields>
    HSETEX <key> <FNX|FXX|NX|XX|||> <<expiry>|KEEPTTL|> FIELDS <1|2 <member> <value>> <member> <value>
    """,
    "<HSET h1 m1 1 m2 <value>|>\n<<many_deadlines?>|>",
    many_deadlines=[
        "EVAL \"for i = 1, 40 do redis.call('HSET', KEYS[1], 'm' .. i, ARGV[1]); "
        "redis.pcall('HEXPIREAT', KEYS[1], 4000000000 + i * <0|100>, 'FIELDS', 1, 'm' .. i) end\" "
        "1 h1 <member>"
    ],
    fields=["FIELDS 1 <member>", "FIELDS 2 <member> <member>"],
)
SORTED_SETS = _of_type(
    "z",
    """
    ZADD <key> <condition?> <CH|> <INCR|<float> <member>|> <float> <member>
    ZINCRBY <key> <float> <member>
    ZREM <key> <member> <member?>
    <ZPOPMIN|ZPOPMAX> <key> <count?>
    <BZPOPMIN|BZPOPMAX> <key> <key> <timeout>
    <ZMPOP|BZMPOP <timeout>> 2 <key> <key> <MIN|MAX> <COUNT <count>|>
    ZREMRANGEBYRANK <key> <index> <index>
    ZREMRANGEBYSCORE <key> <score> <score>
    ZRANGESTORE <key> <key> <<index> <index>|<score> <score> BYSCORE <limit?>> <REV|>
    <ZUNIONSTORE|ZINTERSTORE> <key> 2 <key> <key> <WEIGHTS <float> <float>|> <aggregate?>
    ZDIFFSTORE <key> 2 <key> <key>
    ZADD y1 0 <member> 0 <member>
    <ZREMRANGEBYLEX y1 <text> <text>|ZRANGESTORE <key> y1 <text> <text> BYLEX>
    GEOADD g1 <NX|XX|CH|> <place> <member> <place> <member>
    GEOSEARCHSTORE <key> g1 <FROMMEMBER <member>|FROMLONLAT <place>> <area> <COUNT 1|> <STOREDIST|>
    <GEORADIUS g1 <place>|GEORADIUSBYMEMBER g1 <member>> <0|500|20000> km <STORE|STOREDIST> <key>
    """,  # A range of texts is unspecified unless all scores are equal, so those commands have their own key.
    "ZADD z1 <float> m1 <float> m2 <float> <member>",
    score="<float> (<float>",
    text="- + [m1 (m2",
    limit=["LIMIT <index> <count>"],
    aggregate=["AGGREGATE <SUM|MIN|MAX>"],
    place=["0 0", "13.4 52.5", "13.5 52.4", "-180 -85.05112878", "180 85"],
    area=["BYRADIUS <0|500|20000> km", "BYBOX 400 400 km"],
)
STREAMS = _of_type(
    "x",
    """
    XADD <key> <NOMKSTREAM||> <trim?> <<id>|5-*|5-*|*> <member> <value>
    XADD <key> <references> <IDMPAUTO p1|IDMP p1 <member>|> <trim?> * <member> <value>
    XTRIM <key> <trim> <references?>
    XDEL <key> <id> <id?>
    XDELEX <key> <references?> <ids>
    XSETID <key> <id> <ENTRIESADDED <count>|> <MAXDELETEDID <id>|>
    XCFGSET <key> <IDMP-DURATION 86400|IDMP-MAXSIZE <count>>
    XGROUP CREATE <key> <g1|g2> <<id>|$> <MKSTREAM|> <read?>
    XGROUP SETID <key> <group> <<id>|$> <read?>
    XGROUP <CREATECONSUMER|DELCONSUMER> <key> <group> <consumer>
    XGROUP DESTROY <key> <g1|g2>
    XREADGROUP GROUP <group> <consumer> <COUNT <count>|> <BLOCK 1|||> <NOACK||> STREAMS <key> >
    XREADGROUP GROUP <group> <consumer> <COUNT <count>|> STREAMS <key> <id>
    XREADGROUP GROUP <group> <consumer> <COUNT <count>|> CLAIM <idle> STREAMS <key> >
    XACK <key> <group> <id> <id?>
    XACKDEL <key> <group> <references?> <ids>
    XNACK <key> <group> <SILENT|FAIL|FATAL> <ids> <RETRYCOUNT <count>||> <FORCE|>
    XCLAIM <key> <group> <consumer> <idle> <id> <id?> <claim?> <claim?> <claim?>
    XAUTOCLAIM <key> <group> <consumer> <idle> <id> <COUNT <count>|> <JUSTID|>
    """,
    """
    XADD x1 1 m1 v1
    <XADD x1 2 m1 <value>|>
    <XADD x1 3 m2 <value>|>
    XGROUP CREATE x1 g1 0
    <<first_read>|>
    """,
    first_read=["XREADGROUP GROUP g1 c1 COUNT 2 STREAMS x1 >"],
    id="0 0 1 1 1 2 2 3 3 4 5 5-1 9 18446744073709551615-18446744073709551615",
    ids=["IDS 1 <id>", "IDS 2 <id> <id>"],
    group="g1 g1 g1 g2",
    consumer="c1 c1 c2",
    idle="0 0 0 9000000000000",
    trim=["MAXLEN <~|=|> <count>", "MINID <~|=|> <id>", "MAXLEN ~ <count> LIMIT <count>"],
    references="KEEPREF DELREF ACKED",
    read=["ENTRIESREAD <count>"],
    claim=["IDLE 5000", "TIME 1000", "RETRYCOUNT <count>", "FORCE", "JUSTID", "LASTID <id>"],
)
ARRAYS = _of_type(
    "a",
    """
    ARSET <key> <offset> <value> <float?>
    ARMSET <key> <offset> <value> <offset> <value>
    ARINSERT <key> <value> <value?>
    ARRING <key> <count> <value> <value?>
    ARSEEK <key> <offset>
    ARDEL <key> <offset> <offset?>
    ARDELRANGE <key> <offset> <offset>
    """,
)
VECTOR_SETS = _of_type(
    "r",
    """
    VADD <key> VALUES 2 <0|1|-1|0.1> <1|-2|1000> <member> <NOQUANT|BIN|Q8|||> <SETATTR <attributes>|>
    VREM <key> <member>
    VSETATTR <key> <member> <attributes>
    """,
    attributes=["""'{"a":<count>}'""", '""'],
)
cluster_status = Templates(
    """
    CLUSTER <INFO|NODES|SHARDS|SLOTS|LINKS|MYID|MYSHARDID>
    CLUSTER <COUNTKEYSINSLOT <slot>|GETKEYSINSLOT <slot> 10|SLOT-STATS SLOTSRANGE 0 100>
    <INFO everything|ROLE|MEMORY STATS|CLIENT LIST>
    """,
    length=2,
    slot="0 100 16383",
)
"""What an operator's monitoring asks a node of a cluster at any time."""
WEIGHTS = {STRINGS: 3, BITS: 2, LISTS: 2, SETS: 2, HASHES: 5, SORTED_SETS: 3, STREAMS: 6, ARRAYS: 1}


def script(random: Random, vector_sets: bool = True) -> list[str]:
    weights = {**WEIGHTS, VECTOR_SETS: 1} if vector_sets else WEIGHTS
    (templates,) = random.choices(list(weights), list(weights.values()))
    return templates(random)
