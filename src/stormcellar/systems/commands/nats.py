"""The commands of NATS JetStream. A namespace is one stream, and `S0` stands for its name.
Some namespaces also have an origin `S0-o1`, whose messages the server copies to `S0-c1`.

`STREAM.PURGE S0 {"keep":1}` sends the JSON to `$JS.API.STREAM.PURGE.S0`, and likewise for the rest of that
API. For `CREATE`, the JSON is the configuration. A stream also gets the subjects `S0.*` and a replica on each
node, and a consumer an `ack_wait` of a year. For `UPDATE`, the JSON has the changes to the present
configuration. `PUB S0.a1 x*100 Name:value` publishes 100 times `x` with this header, and `BATCH` publishes
several messages atomically. `NEXT S0.c1 +ACK none` pulls two messages, and acknowledges the first.

A dump has the node's own configurations and counters from its monitoring port, and the messages as the leader
serves them. Without that port, all of it comes from the leaders. It waits for half a second after the last
command, because consumers store their state in the background. A consumer's `num_pending` may differ between
replicas. Streams in memory are only compared until three nodes have stopped, and the messages of a stream
with `interest` retention only while each consumer has the `deliver_policy` `all`. A copy may lag, but must
not shrink, and a mirror or a source must neither skip nor repeat a message.
"""

from collections.abc import Callable
from functools import partial
from random import Random

from stormcellar.systems import Templates

YEAR_NS = 365 * 24 * 3600 * 10**9
OF_STREAM = [
    '"max_msgs":<-1|0|1|2|5>',
    '"max_msgs_per_subject":<-1|1|1|2>',
    '"max_bytes":<-1|1|300|50000|100000>',
    '"max_msg_size":<-1|100|30000>',
    f'"max_age":<0|{YEAR_NS}>',
    '"discard":<"old"|"new"|"new"|"new","discard_new_per_subject":true>',
    '"compression":"<s2|s2|none>"',
    '"retention":"<limits|interest|interest|workqueue>"',
    '"allow_rollup_hdrs":true',
    '"allow_msg_ttl":true',
    '"allow_atomic":true',
    '"subject_transform":{"src":"S0.a3","dest":"S0.a1"}',
    '<"description":"d<n>"|"metadata":{"k1":"v<n>"}|"allow_direct":true|"max_consumers":<1|2>>',
]
OF_CONSUMER = [
    '<"filter_subject":"<subject>"|"filter_subject":"S0.*"|"filter_subjects":["S0.a1","S0.a3"]>',
    '"max_deliver":<-1|1|2|3>',
    '"max_ack_pending":<-1|1|2>',
    '<"description":"d<n>"|"metadata":{"k1":"v<n>"}|"headers_only":true|"max_batch":2>',
]
CONTENDED = """
<STREAM.DELETE S0|STREAM.CREATE S0 <stream>|STREAM.CREATE S0 <stream>|STREAM.CREATE S0 <stream>>
# The retention decides whether a change of a consumer also changes the stream.
STREAM.UPDATE S0 <<stream_changes>|{"retention":"<interest|interest|limits>"}>
CONSUMER.CREATE S0.c1 <consumer>
CONSUMER.CREATE S0.c1 <consumer>
CONSUMER.UPDATE S0.c1 <consumer_changes>
CONSUMER.UPDATE S0.c1 <many_consumer_changes>
CONSUMER.DELETE S0.c1
"""
START = (
    '"deliver_policy":<"last"|"new"|"last_per_subject"|"by_start_sequence","opt_start_seq":<n>'
    '|"by_start_time","opt_start_time":"<time>">'
)


def _some_of(fields: list[str], share: float, *always: str) -> Callable[[Random], str]:
    """A JSON object with at least one field."""

    def choose(random: Random) -> str:
        chosen = [*always, *(field for field in fields if random.random() < share)]
        return "{" + ",".join(chosen or [random.choice(fields)]) + "}"

    return choose


_of_stream = partial(_some_of, [*OF_STREAM, '"first_seq":<2|3|3|4294967296>', "<counter>"], 0.15)
_script = partial(
    Templates,
    """
    PUB <subject> <body>
    PUB <subject> <body>
    PUB <subject> <body>
    PUB <subject> <body> Nats-Msg-Id:m<n>
    PUB <subject> <body> Nats-Rollup:<sub|sub|all>
    PUB <subject> <body> Nats-Expected-Last-<expected><n>
    PUB <subject> <body> Nats-TTL:<9000h|never>
    PUB <subject> x*0 Nats-Incr:<+1|-3|+0|+99999999999999999999>
    BATCH <subject> <body> ; <subject> <body> <Nats-Rollup:sub|Nats-Msg-Id:m<n>|; <subject> <body>|>
    STREAM.UPDATE S0 <stream_changes>
    STREAM.UPDATE S0 <<stream_changes>|<stream_changes>|<lock>>
    STREAM.PURGE S0 {<"seq":<n>|"keep":1|"keep":<n>|>}
    STREAM.PURGE S0 {"filter":"<<subject>|S0.*>"<,"seq":<n>|,"keep":1|,"keep":<n>|>}
    STREAM.MSG.DELETE S0 {"seq":<n><,"no_erase":true|>}
    STREAM.MSG.DELETE S0 {"seq":<n><,"no_erase":true|>}
    <STREAM.DELETE S0|STREAM.CREATE S0 <stream>|STREAM.CREATE S0 <stream>|STREAM.CREATE S0 <stream>>
    CONSUMER.CREATE S0.<c1|c2> <consumer>
    CONSUMER.UPDATE <name> <consumer_changes>
    CONSUMER.PAUSE <name> {<"pause_until":"<time>"|>}
    CONSUMER.RESET <name> {<"seq":<n>|>}
    CONSUMER.DELETE S0.<c1|c2>
    NEXT <name> <ack> <ack?> <ack?>
    NEXT <name> <ack> <ack> <ack?>
    """,
    opening="""
    STREAM.CREATE S0 <stream>
    <CONSUMER.CREATE S0.c1 <consumer>|>
    PUB <subject> <body>
    PUB <subject> <body>
    """,
    length=14,
    counter=['"allow_msg_counter":<true|false|false>'],
    stream_changes=_some_of(OF_STREAM, 0.1),
    lock=['{"<sealed|deny_delete|deny_purge>":true}'],
    consumer=_some_of([*OF_CONSUMER, START], 0.25, '"ack_policy":"<explicit|explicit|explicit|all|none>"'),
    consumer_changes=_some_of(OF_CONSUMER, 0.1),
    many_consumer_changes=_some_of(OF_CONSUMER, 0.7),
    expected="Sequence: Subject-Sequence: " * 5 + "Msg-Id:m",
    name="S0.c1 S0.c1 S0.c1 S0.c2",
    subject="S0.a1 S0.a1 S0.a2 S0.a3",
    body="v1 v2 v3 v4 x*0 x*100 <x*20000|<large>>",
    n="0 1 1 2 2 3 3 4 5 7 100",
    time="2001-01-01T00:00:00Z 2100-01-01T00:00:00Z",
    ack="+ACK +ACK +ACK -NAK +TERM +WPI none",
)
script = _script(stream=_of_stream()).with_contention(CONTENDED)
memory_script = _script(stream=_of_stream('"storage":"memory"')).with_contention(CONTENDED)
copies_script = Templates(
    """
    <publish>
    <publish>
    <publish>
    STREAM.PURGE S0-o1 {<"keep":1|"filter":"S0-o1.a1"|>}
    STREAM.MSG.DELETE S0-o1 {"seq":<1|2|3|5>}
    STREAM.UPDATE S0-c1 {<"compression":"<s2|none>"|"allow_direct":<true|false>>}
    <STREAM.DELETE S0-c1|<copy>|<copy>>
    """,
    opening="""
    STREAM.CREATE S0-o1 {"republish":{"src":"S0-o1.<gt>","dest":"S0-c1.<gt>"}}
    <<publish>|>
    <copy>
    <publish>
    """,
    length=12,
    publish=["PUB S0-o1.<a1|a1|a2> <v1|v2|v3|x*0|<large>>"],
    copy=['STREAM.CREATE S0-c1 {<"subjects":[],"mirror":<origin>|"subjects":[],"sources":[<origin>]|>}'],
    origin=['{"name":"S0-o1"<,"filter_subject":"S0-o1.a1"||><,"opt_start_seq":<2|3>||>}'],
).with_contention("<STREAM.DELETE S0-c1|<copy>|<copy>>")
"""The copy is a mirror, has the origin as its source, or stores what that republishes. The origin is never
deleted and the copy never loses a message, so that a dump can tell which messages belong together."""


def any_script(random: Random) -> list[str]:
    (templates,) = random.choices([script, memory_script, copies_script], [6, 1, 1])
    return templates(random)
