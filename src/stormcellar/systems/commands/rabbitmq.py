"""The commands of RabbitMQ. A namespace is one virtual host, and `V0` stands for its name.

`PUT`, `POST`, `DELETE` and `GET` go to the paths below `/api/` of the management plugin. The commands in
lowercase use AMQP, and those that are joined by ` ; ` are one transaction.

`publish x1 a1 x*100 {"priority":1}` publishes 100 times `x` to the exchange `x1`, with the key `a1` and these
properties. `-` is the empty name. `get q1 ack requeue` fetches two messages, requeues the second, and then
acknowledges the first. `consume` does the same with a consumer.

A dump has the node's own definitions, the messages of each stream, and the length of each queue. It does not
read the messages of a queue, because a delivery would change them. Instead, `get` and `consume` assert that
each body matches its checksum. A classic queue may grow in a crash, which can undo an acknowledgement or a
purge, and a stream may lose messages in a power failure.
"""

from stormcellar.systems import Templates

YEAR_MS = 365 * 24 * 3600 * 1000

script = Templates(
    """
    publish - <queue> <body> {<property?>}
    publish - <queue> <body> {<property?>}
    publish <exchange> <key> <body> {<property?>}
    publish <exchange> <key> <body> {<property?>}
    publish - <queue> <body> {} ; publish <exchange> <key> <body> {} ; <commit|commit|rollback>
    get <queue> <outcome> <outcome?> <outcome?>
    get <queue> <outcome> <outcome> <outcome?>
    consume <queue> <outcome> <outcome?> <outcome?>
    DELETE queues/V0/<queue>/contents
    POST exchanges/V0/<exchange>/publish {"routing_key":"<key>",<payload>}

    PUT queues/V0/q2 <declaration>
    PUT queues/V0/<q1|q2|q3> <declaration>
    PUT queues/V0/s1 <stream>
    DELETE queues/V0/<q1|q2|q2|s1><?if-empty=true|?if-unused=true||>
    PUT exchanges/V0/<x1|x2> <exchange_declaration>
    DELETE exchanges/V0/<x1|x2|x2><?if-unused=true|>
    POST bindings/V0/e/<exchange>/q/<queue> <binding>
    POST bindings/V0/e/<exchange>/q/<queue> <binding>
    POST bindings/V0/e/<exchange>/e/<exchange> <binding>
    DELETE bindings/V0/e/x1/q/<q1|q1|q2>/q1
    DELETE bindings/V0/e/<exchange>/<q/<queue>|e/<exchange>>/<q1|a1.b1|~>

    PUT policies/V0/<p1|p2> {"pattern":"<pattern>","priority":<0|1>,"definition":{<rule><,<rule>|>}}
    PUT operator-policies/V0/p1 {"pattern":"<pattern>","apply-to":"queues","definition":{<limit>}}
    DELETE <policies/V0/<p1|p2>|operator-policies/V0/p1>
    PUT vhost-limits/V0/max-queues {"value":<-1|2|100>}
    DELETE vhost-limits/V0/max-queues
    PUT topic-permissions/V0/test {"exchange":"x2","write":"<^a1|.*>","read":".*"}
    PUT vhosts/V0 <vhost>
    <DELETE vhosts/V0|GET vhosts/V0|GET vhosts/V0/permissions|GET definitions/V0>
    GET <queues/V0|queues/V0/<queue>|queues/quorum/V0/<queue>/status|exchanges/V0|bindings/V0>
    GET <overview|nodes|health/checks/alarms|health/checks/local-alarms>
    """,
    opening="""
    PUT vhosts/V0 <vhost>
    PUT queues/V0/q1 <declaration>
    <PUT queues/V0/q2 <declaration>|>
    PUT exchanges/V0/x1 <exchange_declaration>
    POST bindings/V0/e/x1/q/<q1|q2> <binding>
    publish - q1 <body> {<property?>}
    publish - q1 <body> {}
    """,
    length=16,
    queue="q1 q1 q1 q1 q2 q2 s1",
    exchange="x1 x1 x1 x2 amq.topic",
    key="q1 q1 a1.b1 a1 -",
    body="v1 v2 v3 x*0 x*100 x*5000 x*100000",
    outcome="ack ack ack reject requeue requeue",
    payload=['"payload":"v1","payload_encoding":"string","properties":{"delivery_mode":2}'],
    property=[
        '"priority":<0|1|5|255>',
        f'"expiration":"{YEAR_MS}"',
        '"headers":{"h1":<1|"v1"|[1,{"g1":null}]><,"h2":true|>}',
        '"headers":{"<CC|BCC>":["<q2|a1.b1>"]}',
        '"content_type":"text/plain","correlation_id":"c1","timestamp":1',
    ],
    vhost=['{<"description":"d<1|2>","tags":"<t1|t1,t2|>"|"default_queue_type":"<quorum|classic>"|>}'],
    declaration=[
        '{"durable":true,"arguments":{"x-queue-type":"quorum"<argument?><argument?><of_quorum?>}}',
        '{"durable":true,"arguments":{"x-queue-type":"quorum"<argument><of_quorum?>}}',
        '{"durable":true,"arguments":{"x-queue-type":"classic"<argument?><argument?><of_classic?>}}',
    ],
    argument=[
        ',"x-max-length":<0|1|3>',
        ',"x-max-length-bytes":<1|6000>',
        ',"x-max-length":2,"x-overflow":"reject-publish"',
        ',"x-dead-letter-exchange":"x1"',
        ',"x-dead-letter-exchange":"","x-dead-letter-routing-key":"<queue>"',
        f',"x-<message-ttl|expires>":{YEAR_MS}',
        ',"x-single-active-consumer":true',
    ],
    of_quorum=[',"x-delivery-limit":<0|1|2>'],
    of_classic=[',"x-max-priority":<1|5>', ',"x-max-length":1,"x-overflow":"reject-publish-dlx"'],
    stream=[
        '{"durable":true,"arguments":{"x-queue-type":"stream"<,"x-stream-max-segment-size-bytes":500|>}}'
    ],
    exchange_declaration=['{"type":"<direct|fanout|fanout|topic|headers>","durable":true<of_exchange?>}'],
    of_exchange=[',"auto_delete":true', ',"internal":true', ',"arguments":{"alternate-exchange":"<x1|x2>"}'],
    binding=[
        '{"routing_key":"q1"}',
        '{"routing_key":"<a1.b1|a1.*|#|>"}',
        '{"routing_key":"<q1|#>"<,"arguments":{"x-match":"<all|any>","h1":1,"h2":true}|>}',
    ],
    pattern=".* ^q1$ ^q ^x",
    limit=['"max-length":<1|3>', '"max-length-bytes":6000', '"delivery-limit":1', f'"message-ttl":{YEAR_MS}'],
    rule=[
        "<limit>",
        '"overflow":"<drop-head|reject-publish>"',
        '"dead-letter-exchange":"x1"',
        '"alternate-exchange":"x2"',
        '"queue-version":2',
    ],
).with_contention(
    """
    <PUT queues/V0/q1 <declaration>|PUT queues/V0/q1 <declaration>|DELETE queues/V0/q1>
    <PUT exchanges/V0/x1 <exchange_declaration>|DELETE exchanges/V0/x1>
    POST bindings/V0/e/x1/q/q1 <binding>
    PUT policies/V0/p1 {"pattern":"<pattern>","definition":{<rule>}}
    publish - q1 <body> {}
    """
)
