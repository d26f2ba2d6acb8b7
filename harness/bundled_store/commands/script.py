"""The store's commands, as the words after `kv`. `NS` stands for the name of the namespace, which is the part
of each key after its bucket, and `x*300` for a value of 300 letters.

`execution.py` explains the few commands that `kv` lacks, or that would never end there.

The commands leave out keys that expire during a run, sloppy levels, waiting for a lock or a watch,
`kv resolve`, changes of the members, and HTTP.
"""

from stormcellar.harness.definitions.database.templates import Templates

script = Templates(
    """
    # Linearizable values
    put <key> <value> <ttl?>
    put <key> <value> --if-revision <0|0|1> <ttl?>
    cas <key> <<value>|<value>|--absent> <value> <ttl?>
    delete <key> <|||--if-revision 1>
    expire <key> <<days>|never>
    incr <key> <amount>
    get <key> <--revision|--stale 5s|<key>|>
    txn <step> <step> <step?> <step?> <commit?>
    txn write <key> <value> <step> <step?> <commit?>
    txn write <key> <value> write <key> <value> <event?> <commit?>
    # The other levels
    put <key> <value> --level <level> <ttl?>
    delete <key> --level <level>
    put <siblings> <value> <at?> <ttl?>
    merge <siblings> <value>
    incr <counter> <amount> <at?>
    add <set> <value> <value?> <at?>
    remove <set> <value> <value?> <at?>
    set <map> <field>=<small> <<field>=<small>|> <at?>
    unset <map> <field> <field?> <at?>
    delete <merged> <at?>
    get <merged> <merged?> <at?>
    # A request of one kind for a key of another
    <put|cas --absent|add|remove|unset> <<merged>|<stream>|<key>> v1 <--level linearizable|--level quorum|>
    <incr|delete> <<merged>|<stream>|<key>> <--level linearizable|--level quorum|>
    expire <<merged>|<stream>|<key>> <days> --level linearizable
    txn <write|append|incr|ttl> <<merged>|<stream>> 86400000
    # Streams and read models
    append <stream> t1 --data <json> <--expect-version <0|1|2> --id i<1|2>||>
    txn <event> <event?> <version <stream> <0|1|2>||> <commit?>
    fill <stream> <15|16|31|32|33|70>
    delete <stream>
    read <stream> <--from <2|17>|--limit 1|--as-of 5m|>
    follow stream/NS/ --resume NS/follower1
    <project|project|rebuild> stream/NS/ NS/model1
    # Leases
    lease <key> <value> <days> <keep|renew|revoke>
    elect NS/<l1|l1|k1> <small> <days> <keep|renew|release>
    leader NS/<l1|k1>
    # Ranges and operators' commands
    delete --prefix <NS/k|NS/k1|late/NS/|set/NS/|counter/NS/|siblings/NS/|map/NS/|stream/NS/> <at?>
    scan <NS/|set/NS/|stream/NS/> <--limit 1|> <at?>
    inspect <<key>|<merged>> <--level linearizable|>
    <status|ring|ring --key <key>>
    <bucket late|bucket counter --conflict set|bucket stream --conflict stream>
    # These two read all records of a node, so they are rare.
    <repair|scrub|status|status|status|status|status|status|status|status|status|status>
    """,
    length=20,
    key="NS/k1 NS/k1 NS/k1 NS/k2 NS/k1/ä1 late/NS/k1",
    siblings="siblings/NS/k1",
    counter="counter/NS/k1",
    set="set/NS/k1",
    map="map/NS/k1",
    merged="<siblings> <counter> <set> <map>",
    stream="stream/NS/s1 stream/NS/s1 stream/NS/s1/2",
    small=["v1", "v2", "''", "7", "ü"],
    value="<small> <small> <small> 9223372036854775807 x*300 x*5000",
    field="f1 f2 ü1",
    amount="1 1 0 -1 -7 4503599627370496 -4503599627370496",
    days="2d 30d 3650d",
    ttl=["--ttl <days>"],
    level="one quorum all r=1,w=2",
    at=["--level <level>"],
    commit=["--commit two-phase"],
    json=["null", "19.90", "1e400", '\'{"a": [1, "ü\\n"]}\'', "18446744073709551617"],
    event=['event <stream> \'{"type": "t2", "data": <5|[]|1.50>}\''],
    step=[
        "<read|stat|delete|absent> <key>",
        "<write|append|append|expect> <key> <value>",
        "incr <key> <amount>",
        "ttl <key> <0|172800000>",
        "revision <key> 0",
    ],
)
