"""The commands of MongoDB. A namespace is one database, and `D0` stands for its name.

`insert c1 {"documents":[]}` stands for `db.runCommand({"insert":"c1","documents":[]})`, in Extended JSON.
Commands that are joined by ` ; ` are one transaction.

A dump has each member's own collections with their options, UUIDs, indexes and documents. It asserts that
`validate` finds no error, and that the indexes find the same documents as a scan. Only `validate` checks
hidden indexes and those of texts, places, wildcards and time series. The error `InternalError` is a finding.
"""

from stormcellar.systems import Templates

DISTANT_S = 2_000_000_000
"""With this lifetime, none of the dates below expires."""

script = Templates(
    """
    insert <c> {"documents":[<document>,<document>]<,"ordered":false|><,"bypassDocumentValidation":true||>}
    insert <c> {"documents":[<document>]}
    update <c> {"updates":[{"q":<query>,"u":<change><updating?><updating?>}]}
    update <c> {"updates":[{"q":<query>,"u":<change>,"multi":true}]}
    update <c> {"updates":[{"q":<query>,"u":<change>,"upsert":true},{"q":<query>,"u":<change>}]}
    update <c> {"updates":[{"q":<query>,"u":[<stage><,<stage>|>]<updating?>}]}
    update <c> {"updates":[{"q":<query>,"u":{<fields>}<,"upsert":true|>}]}
    update <c> {"updates":[{"q":{"f2":{"$gte":0}},"u":{"$<set|inc|unset>":{"f2.<$|$[]>":<number>}}}]}
    update <c> {"updates":[{"arrayFilters":[{"e":<test>}],"q":{},"u":{"$set":{"f2.$[e]":<value>}}}]}
    findAndModify <c> {"query":<query>,<"update":<change><,"upsert":true|>|"remove":true><,"sort":<order>|>}
    delete <c> {"deletes":[{"q":<query>,"limit":<0|1>}]}
    bulkWrite 1 {"ops":[<bulk>,<bulk>,<bulk>],"nsInfo":[{"ns":"D0.c1"},{"ns":"D0.c2"}]<,"ordered":false|>}
    aggregate <c> {"pipeline":[<step>,{"$out":"<c>"}],"cursor":{}}
    aggregate <c> {"pipeline":[<step>,{"$merge":{"into":"<c>",<merging>}}],"cursor":{}}
    aggregate <c> {"pipeline":[<step>,<step>],"cursor":{}}
    mapReduce <c> {"map":"function(){emit(1,1)}","reduce":"function(k,v){return 2}","out":{<output>:"<c>"}}
    <write> ; <write> ; <commitTransaction|commitTransaction|abortTransaction> 1
    create c3 {} ; createIndexes c3 {"indexes":[<index>]} ; <write> ; commitTransaction 1

    create <c> {<collection>}
    create v1 {"viewOn":"<c>","pipeline":[<step>]}
    drop <<c>|c2|v1|t1>
    <dropDatabase 1|create c2 {<collection>}|create c3 {<collection>}>
    renameCollection D0.<c> {"to":"D0.<c2|c3|c1>"<,"dropTarget":true|>}
    convertToCapped <c> {"size":<256|100000>}
    cloneCollectionAsCapped <c> {"toCollection":"c3","size":<256|100000>}
    createIndexes <c> {"indexes":[<index><,<index>|>]}
    createIndexes <c> {"indexes":[<index>]}
    dropIndexes <c> {"index":"<<i>|<i>|*>"}
    collMod <c> {"index":{"name":"<i>",<"hidden":<true|false>|"prepareUnique":true|"unique":true|<lifetime>>}}
    collMod <c> {<validation>}
    collMod <c> {<"cappedSize":<256|100000>|"cappedMax":<1|3>|<images>|<lifetime>>}
    collMod v1 {"viewOn":"<c>","pipeline":[<step>]}

    create t1 {"timeseries":<series><,<lifetime>|>}
    insert t1 {"documents":[<measurement>,<measurement>,<measurement>]<,"ordered":false|>}
    update t1 {"updates":[{"q":{"m1":<meta>},"u":{"$set":{"m1":<meta>}},"multi":true}]}
    delete t1 {"deletes":[{"q":{<"m1":<meta>|"f1":<test>|"at1":{"$lt":<date>}>},"limit":0}]}
    createIndexes t1 {"indexes":[{"key":{<"m1":1,"at1":-1|"f1":1|"m1.g1":1>},"name":"<i>"}]}
    collMod t1 {<"timeseries":{"granularity":"<minutes|hours>"}|<lifetime>|"expireAfterSeconds":"off">}
    aggregate t1 {"pipeline":[{"$out":{"db":"D0","coll":"t2","timeseries":<series>}}],"cursor":{}}

    find <<c>|v1|t1> {"filter":<query>,"sort":<order>,"singleBatch":true}
    <count <c> {"query":<query>}|distinct <c> {"key":"<path>"}>
    explain {"find":"<c>","filter":<query>}
    validate <c> {<"full":true|"checkBSONConformance":true|"metadata":true|>}
    <dbHash 1|dbStats 1|collStats <c>|dataSize D0.<c>|listCollections 1|listIndexes <c>|planCacheClear <c>>
    aggregate <c> {"pipeline":[{<"$indexStats":{}|"$collStats":{"storageStats":{}}>}],"cursor":{}}
    <serverStatus|replSetGetStatus|replSetGetConfig|currentOp|top> 1
    compact <c> {"force":true}
    """,
    opening="""
    create c1 {<<collection>|>}
    <createIndexes c1 {"indexes":[<index>]}|>
    insert c1 {"documents":[<document>,<document>,<document>],"ordered":false}
    <create t1 {"timeseries":<series>}|||>
    """,
    length=16,
    c="c1 c1 c1 c1 c2",
    i="i1 i1 i2",
    number=[
        *("0", "1", "1", "2", "-1", "1.5", "-0.0", "2147483647", "9223372036854775807"),
        '{"$numberDouble":"<NaN|Infinity>"}',
        '{"$numberDecimal":"<1.0|0.10|1E+6000>"}',
    ],
    date=['{"$date":"<1969-12-31T23:59:59|2020-01-01T00:00:00|2020-01-01T00:00:01|2100-01-01T00:00:00>Z"}'],
    scalar=[
        *["<number>"] * 4,
        *('"v1"', '"V1"', '"<v2 v3|ä|>"', "null", "true", "<date>"),
        '<{"$minKey":1}|{"$timestamp":{"t":0,"i":0}}|{"$binary":{"base64":"AAE=","subType":"00"}}>',
    ],
    array=["[]", "[1,2,3]", "[1,2,3]", "[<scalar>,<scalar>]", '[{"g1":<scalar>},{"g1":[1,2]}]', "[[1],[]]"],
    value=["<scalar>", "<scalar>", "<scalar>", "<array>", '{"g1":<scalar>,"g2":<scalar>}', "{}"],
    id=["1", "1", "2", "2", "3", "4", '<1.0|"k1"|"K1"|{"g1":1}|null>'],
    fields=['"f1":<<number>|<value>>,"f2":<<array>|<array>|<value>><,"f3":<value>|,"p1":[<0|10>,20]|>'],
    document=['{"_id":<id>,<fields>}'] * 4 + ["{<fields>}"],
    path="f1 f1 f1 f2 f2 f3 f3.g1 f2.0 f2.5 f2.g1 f4.g2.g1",
    test=['{"$<eq|ne|gt|lte>":<scalar>}', '{"$exists":<true|false>}', '{"$in":[<scalar>,<scalar>]}'],
    query=["{}", "{}", '{"_id":<id>}', '{"_id":<id>}', '{"<path>":<test>}'],
    order=['{"<_id|f1|f2>":<1|-1>}'],
    operator=[
        '"$set":{"<path>":<value>}',
        '"$set":{"<path>":<value>,"f5":<value>}',
        '"$unset":{"<path>":1}',
        '"$<inc|mul>":{"<f1|<path>>":<number>}',
        '"$<min|max|setOnInsert>":{"<path>":<value>}',
        '"$rename":{"<path>":"<path>"}',
        '"$currentDate":{"<path>":<true|{"$type":"timestamp"}>}',
        '"$bit":{"<f1|f4>":{"<and|or|xor>":<1|6|-1>}}',
        '"$<push|addToSet>":{"<f2|f4>":<<value>|{"$each":<array>}>}',
        '"$push":{"f2":{"$each":<array>,<"$slice":<0|2|-2>|"$position":<0|-1>|"$sort":<1|{"g1":-1}>>}}',
        '<"$pop":{"f2":<1|-1>}|"$pull":{"f2":<test>}|"$pullAll":{"f2":<array>}>',
    ],
    change=["{<operator>}", "{<operator>}", "{<operator>,<operator>}"],
    updating=[',"upsert":true', ',"multi":true', ',"collation":<collation>', ',"hint":"<i>"'],
    stage=[
        '{"$set":{"<f1|f2|f3.g1>":<"$f1"|"$f2"|"$$REMOVE"|"$$NOW"|{"$rand":{}}|{"$literal":<value>}>}}',
        '{"$set":{"f2":{"$<reverseArray|size|toString>":"$f2"}}}',
        '{"$unset":"<path>"}',
        '{"$replaceWith":{"f2":"$f2","_id":"$_id","f1":"$f1"}}',
    ],
    step=[
        "<stage>",
        '{"$match":<query>}',
        '{"$group":{"_id":"$f1","f2":{"$<push|sum|max>":"$f2"}}}',
        '<{"$unwind":"$f2"}|{"$sort":<order>}|{"$limit":1}|{"$unionWith":"c2"}>',
        '{"$lookup":{"from":"<c>","localField":"f1","foreignField":"f2","as":"f3"}}',
    ],
    merging=['"whenMatched":<"replace"|"merge"|"keepExisting"|"fail"|[<stage>]>'],
    output=['"<replace|merge|reduce>"'],
    bulk=[
        '{"insert":<0|1>,"document":<document>}',
        '{"update":0,"filter":<query>,"updateMods":<change><,"multi":true|,"upsert":true|>}',
        '{"delete":0,"filter":<query><,"multi":true|>}',
    ],
    write=[
        'insert <c> {"documents":[{<fields>}]}',
        'update <c> {"updates":[{"q":<query>,"u":<change><,"multi":true|,"upsert":true|>}]}',
        'delete <c> {"deletes":[{"q":<query>,"limit":<0|1>}]}',
    ],
    collation=['{"locale":"<en|de>","strength":<1|2|3><,"numericOrdering":true|>}'],
    lifetime=[f'"expireAfterSeconds":<{DISTANT_S}|{DISTANT_S + 1}>'],
    images=['"changeStreamPreAndPostImages":{"enabled":<true|false>}'],
    validation=[
        '"validator":<{"f1":<test>}|{"$jsonSchema":{"required":["f2"]}}|{}>,'
        '"validationLevel":"<strict|moderate|off>","validationAction":"<error|warn>"'
    ],
    collection=[
        '"capped":true,"size":<256|100000><,"max":<1|3>|>',
        '"clusteredIndex":{"key":{"_id":1},"unique":true}<,<lifetime>|,"collation":<collation>||>',
        '"collation":<collation>',
        "<validation>",
        "<images>",
    ],
    index=[
        '{"key":{"<path>":<1|-1>},"name":"<i>"<indexing?>}',
        '{"key":{"<f1|f2>":1},"name":"<i>"<indexing>}',
        '{"key":{"f1":<1|-1>,"<f2|f3.g1|_id>":<1|-1>},"name":"<i>"<indexing?>}',
        '{"key":{<"f1":"hashed"|"f1":"text"|"$**":<1|"text">|"f2.$**":1|"p1":"<2d|2dsphere>">},"name":"<i>"}',
    ],
    indexing=[
        ',"unique":true',
        ',"sparse":true<,"unique":true|>',
        ',"partialFilterExpression":{"f1":<{"$gt":0}|{"$exists":true}>}<,"unique":true|>',
        ',"collation":<collation>',
        ',<"hidden":true|<lifetime>>',
    ],
    series=['{"timeField":"at1","metaField":"m1"<,"granularity":"minutes"|>}'],
    meta=["1", "1", '"v1"', '{"g1":1,"g2":2}', '{"g2":2,"g1":1}', "null"],
    measurement=['{"at1":<date>,"m1":<meta>,"f1":<<number>|<value>><,"f2":<value>|>}'],
).with_contention(
    """
    create c1 {<collection>}
    <drop c1|renameCollection D0.c1 {"to":"D0.c2","dropTarget":true}>
    createIndexes c1 {"indexes":[<index>]}
    dropIndexes c1 {"index":"<i>"}
    insert c1 {"documents":[<document>]}
    """
)
