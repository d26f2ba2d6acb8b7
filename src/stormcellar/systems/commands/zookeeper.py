"""The commands of ZooKeeper, mostly as in `zkCli.sh`. `/NS` is the root of the namespace.

`null` stands for no data, and `x*300` for 300 letters. `multi` has ` ; ` between its steps, `briefly` sends a
command in a session that is then closed, and `setquota` replaces all earlier limits. A dump has each node's
data, ACL and stat, and the limits and counts of the quota. In it, `root1.k1` is the node `/NS/k1`.
"""

from stormcellar.systems import Templates

script = Templates(
    """
    create <path> <data> <acl?>
    create <path> <data> <acl?>
    create -s <parent>/q1- <data>
    create -t <31536000000|1099511627775> <-s|> <path> <data>
    # A container vanishes some time after its last child, so that child is never deleted alone.
    create <-c /NS/c1|/NS/c1/k1> <data>
    briefly create -e <-s|> <path> <data>
    set <version?> <path> <data>
    set <version?> <<path>|/NS> <data>
    delete <version?> <path>
    delete <<path>|/NS/q1-000000000<0|1|2>>
    deleteall /NS/<k1|k1|k2|c1>
    setAcl <version?> <path> <acl>
    multi <step> ; <step>
    multi <step> ; <step> ; <step> <; <step>|>
    multi delete <path> ; create <path> <data>
    setquota <-n <1|3>|-b <1|400>|-N <2|4>|-B <10|400>> /NS
    delquota /NS
    <get|stat|ls|getAcl|sync|getAllChildrenNumber> <path>
    <srvr|stat|mntr|ruok|isro|cons|dirs|wchs>
    """,
    opening="""
    create /NS <data>
    create /NS/<k1|k1|k1|k2> <data>
    <create /NS/<k2|k1/k1> <data>|>
    """,
    length=24,
    path="/NS/k1 /NS/k1 /NS/k1 /NS/k2 /NS/k2 /NS/k1/k1 /NS/k1/k1 /NS/k1/ü2 /NS/k1/k1/k1",
    parent="/NS /NS /NS/k1",
    data="v1 v2 v1 v2 '' null ü x*300 x*5000",
    version=["-v <0|0|1|2>"],
    # All leave this run's user the rights to read the node and to change its ACL.
    acl=[
        "auth::<cdrwa|cdrwa|cdra|rwa>",
        "auth::cdrwa,<world:anyone:r|ip:192.0.2.0/24:rw|digest:u1:AAAA:cd|auth::cdrwa|ip:no-address:r>",
    ],
    step=[
        "create <-s||> <path> <data> <acl?>",
        "create <path> <data>",
        "set <version?> <<path>|/NS> <data>",
        "delete <version?> <path>",
        "check -v <0|1> <<path>|/NS>",
    ],
).with_contention(
    """
    create /NS/<k1|k1/k1> <data>
    <delete /NS/<k1|k1/k1>|set /NS/k1 <data>>
    """
)
