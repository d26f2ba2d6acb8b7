"""The commands of etcd: the path below `/v3/`, and the body of the request.

`NS` stands for the name of the namespace, so `NS0` is the first key after `NS/...`. Keys and values are not
yet in Base64, and `x*300` stands for 300 letters. `L1` and `L2` are the namespace's leases, and `now-3` is
three revisions before the store's present one.

A namespace is a prefix of keys, with two leases, a user and a role. A dump has all of these, and each key's
counters. In it, `root1.k1` is the key `NS/k1`. Only the leader knows the TTL and the keys of a lease, so
these are not compared between replicas. The history is no part of a dump, because any client may compact it.
Instead, each node must show the last three versions of a key in order, or refuse them as compacted.
"""

from functools import partial
from random import Random

from stormcellar.systems import Templates

RARE_SHARE = 0.03
CONTENDED = """
lease/grant {"ID":"L1","TTL":100000}
lease/<revoke|keepalive> {"ID":"L1"}
kv/put {"key":"<key>","value":"v1","lease":"L1"}
auth/role/<add {"name"|delete {"role">:"NS-r1"}
auth/user/grant {"user":"NS-u1","role":"NS-r1"}
"""


def _maintenance(random: Random) -> str:
    """A compaction takes the history of all namespaces, and a defragmentation stops the node for a while."""
    if random.random() < RARE_SHARE:
        return "<<compaction>|<compaction>|maintenance/<defragment|hash> {}>"
    return "<maintenance/status|maintenance/alarm|cluster/member/list|lease/leases|auth/<user|role>/list> {}"


_script = partial(
    Templates,
    """
    kv/put {<put>}
    kv/put {<put>}
    kv/put {"key":"<key>","value":"<value>"}
    kv/put {"key":"<key>","value":"<value>"}
    kv/put {"key":"<key>","ignore_value":true<,"lease":"<lease>"|>}
    kv/put {"key":"<key>","value":"<value>","ignore_lease":true}
    kv/deleterange {<delete>}
    kv/range {<range>}
    kv/range {<range>}
    kv/txn {"success":[<step>,<step>]}
    kv/txn {"compare":[<compare><,<compare>|>],"success":[<step><,<step>|>],"failure":[<<step>|>]}
    kv/txn {"success":[<nested><,<nested>|,<step>|>]}
    lease/grant {"ID":"<lease>","TTL":<ttl>}
    lease/revoke {"ID":"<lease>"}
    lease/keepalive {"ID":"<lease>"}
    lease/timetolive {"ID":"<lease>","keys":true}
    # With a single lease, nobody waits for these.
    lock/lock {"name":"NS/l1","lease":"L1"}
    election/campaign {"name":"NS/e1","lease":"L1","value":"<value>"}
    election/leader {"name":"NS/e1"}
    auth/role/<add {"name"|add {"name"|delete {"role">:"NS-r1"}
    auth/role/grant {"name":"NS-r1","perm":{"permType":"<READ|WRITE|READWRITE>",<guarded>}}
    auth/role/revoke {"role":"NS-r1",<guarded>}
    <<new_user>|<new_user>|auth/user/delete {"name":"NS-u1"}>
    auth/user/<grant {"user"|grant {"user"|revoke {"name">:"NS-u1","role":"NS-r1"}
    <maintenance>
    """,
    opening="""
    <lease/grant {"ID":"L1","TTL":<ttl>}|lease/grant {"ID":"L1","TTL":100000}|>
    <auth/role/add {"name":"NS-r1"}|>
    <<new_user>||>
    kv/put {"key":"<key>","value":"<value>"}
    """,
    length=24,
    key=["NS/k1", "NS/k1", "NS/k1", "NS/k2", "NS/k2", "NS/k1\\u0000", "NS/ü3", "NS/"],
    keys=[
        '"key":"<key>"',
        '"key":"<key>"',
        '"key":"NS/","range_end":"NS0"',
        '"key":"<key>","range_end":"<key>"',
    ],
    value=["v1", "v2", "v1", "v2", "", "\\u0000ü", "x*300", "<x*5000|<large>>"],
    lease="L1 L1 L2",
    ttl="100000 31536000 9000000000 9000000001",
    revision="0 1 now-0 now-1 now-3 now-20 9000000000",
    put=['"key":"<key>","value":"<value>"<,"lease":"<lease>"|><,"prev_kv":true|>'],
    delete=['<keys><,"prev_kv":true|>'],
    range=["<keys><,<reading>|><,<order>|><,<bound>|>"],
    reading=['"revision":"<revision>"', '"limit":<1|2>', '"<keys_only|count_only|serializable>":true'],
    order=['"sort_order":"<NONE|ASCEND|DESCEND>","sort_target":"<KEY|VERSION|CREATE|MOD|VALUE>"'],
    bound=['"<min|max>_<mod|create>_revision":"<revision>"'],
    compare=['{<keys>,"result":"<EQUAL|GREATER|LESS|NOT_EQUAL>",<target>}'],
    target=[
        '"target":"VALUE","value":"<value>"',
        '"target":"VERSION","version":<0|1|2>',
        '"target":"CREATE","create_revision":"<revision>"',
        '"target":"MOD","mod_revision":"<revision>"',
        '"target":"LEASE","lease":"<0|L1>"',
    ],
    step=[
        '{"request_put":{<put>}}',
        '{"request_put":{<put>}}',
        '{"request_put":{"key":"<key>","<ignore_value|ignore_lease>":true}}',
        '{"request_delete_range":{<delete>}}',
        '{"request_range":{<range_in_txn>}}',
    ],
    nested=['{"request_txn":{"compare":[<<compare>|>],"success":[<step>],"failure":[<<step>|>]}}'],
    compaction=['kv/compaction {"revision":"now-<0|1|5|200>"<,"physical":true|>}'],
    new_user=['auth/user/add {"name":"NS-u1","options":{"no_password":true}}'],
    guarded=['"key":"NS/k1"', '"key":"NS/k1"', '"key":"NS/","range_end":"NS0"', "<keys>"],
    maintenance=_maintenance,
)
script = _script(
    range_in_txn=['<keys><,"limit":1|,"count_only":true|><,<order>|><,<bound>|>']
).with_contention(CONTENDED)
with_past_reads = _script(range_in_txn=["<range>", '<keys>,"revision":"<revision>"']).with_contention(
    CONTENDED
)
"""Its transactions also read other revisions than the present one."""
