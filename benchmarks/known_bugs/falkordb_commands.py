"""The commands that a search sends to FalkorDB.

A command is either Cypher or a Redis command. Cypher goes to the graph `g1` with GRAPH.QUERY, unless it ends
with the name of another graph, as in `CREATE () @g2`. Redis commands are written as for redis-cli, and
` ; ` separates several commands that are sent one after the other.

Every LIMIT before a change follows an ORDER BY, because Cypher promises no order without one. The limits
also keep a script from doubling its graph with each command.
"""

from random import Random

from stormcellar import Templates

GRAPHS = ("g1", "g2", "g3")

CREATIONS = """
CREATE (:<L5|L6> {<p5|p6>: <id>})-[:<R5|R6> {<p6|p7>: <text>}]->(<labels>)<on?>
CREATE (<labels> <map>)<on?>
CREATE (:<label> {id: <id>, <key>: <value>})<on?>
CREATE (<labels> <map>)-[:<type> <map>]->(<labels> <map>)<on?>
CREATE (a<labels> {id: <id>})-[:<type> <map>]->(a)
CREATE (a:<label> {id: <id>})-[:R1 <map>]->(b), (a)-[:R1 <map>]->(b), (b)-[:<type>]->(a)
CREATE (:<label> {id: <id>, v1: <vector>, t1: <text>})-[:<type> {v1: <vector>, t1: <text>}]->()
CREATE (n<labels> <map>) SET <assignment> <REMOVE n.p1|DELETE n|RETURN n|>
CREATE (a)-[n:<type> <map>]->(b) <SET n.p1 = 1|DELETE n|DELETE a|DELETE n, b>
UNWIND range(1, <count>) AS i CREATE (<labels> {id: i, <key>: <value>})<on?>
UNWIND range(1, <count>) AS i CREATE (:<label> {id: i})-[:<type> {id: i, p1: i % 3}]->(<labels>)
<pair> CREATE (a)-[:<type> <map>]->(b)
<pair> UNWIND range(1, <2|3|20>) AS i CREATE (a)-[:<type> {id: i}]->(b)
<node> WITH n ORDER BY id(n) LIMIT 3 CREATE (m<labels>) SET m = <n|properties(n)>
CYPHER x=<scalar> y=<id> CREATE (:<label> {id: $y, <key>: $x})
MERGE (n:<label> {id: <id>}) <merged><on?>
MERGE (n<labels> <map>) <merged>
MERGE (:<label> {id: <id>})-[n:<type> <map>]->(:<label> {id: <id>}) <ON CREATE SET n.p1 = <value>|>
<pair> MERGE (a)-[n:<type>]->(b) ON CREATE SET n.<key> = <value> ON MATCH SET n.<key> = <value>
<pair> MERGE (a)-[:<type> {id: <id>}]-(b)
UNWIND [1, 2, 1, <id>] AS i MERGE (n:<label> {id: i}) <merged>
UNWIND [1, 2, 1] AS i MERGE (a:L1 {id: i}) MERGE (b:L2 {id: <id>}) MERGE (a)-[n:<type>]->(b) SET n.p1 = i
FOREACH (i IN range(1, 3) | <CREATE|MERGE> (n:<label> {id: i}) SET <assignment>)
UNWIND [1, 2] AS i CALL { WITH i <CREATE|MERGE> (n:<label> {id: i}) SET <assignment> }
CALL { CREATE (n:L1 <map>) RETURN n UNION MERGE (n:L2 {id: <id>}) RETURN n } SET <assignment>
"""

UPDATES = """
<node> SET <assignment><on?>
<node> SET <assignment>, <assignment>
<node> SET n.<key> = <value>
<node> SET n:<label><:L2|:L3|>
<node> REMOVE n:<label><:L2|:L3|><on?>
<node> REMOVE n.<key>
<node> SET n:<label> REMOVE n:<label>
<node> REMOVE n:<label>, n.<key> SET n:<label>, <assignment>
<node> SET <assignment> WITH n SET <assignment>
<node> SET n.v1 = <vector>, n.t1 = <text>
<node> SET n.p2 = <rand()|randomUUID()|timestamp()|id(n)|indegree(n)|localdatetime()>
<edge> SET <assignment><on?>
<edge> SET <assignment>, <assignment>
<edge> SET n.<key> = <value>, a.<key> = <value>
<edge> SET n.v1 = <vector>, n.t1 = <text>
<edge> REMOVE n.<key>
<edge> WITH a, n ORDER BY id(n) LIMIT 1 SET <a = n|n = a|a += n|n += properties(a)>
<pair> SET <a = b|a += b|a.p1 = b.p1, b.p1 = a.p1|a = b, b = {}>
<node> FOREACH (i IN [1, 2] | SET n.<key> = i <REMOVE n:L1|SET n:L3|>)
<node> CALL { WITH n SET <assignment> }
OPTIONAL MATCH (n:<label> {id: <id>}) SET <assignment>
CYPHER x={p1: <scalar>, p2: <scalar>} <node> SET n <+|>= $x
CALL db.idx.fulltext.queryNodes('<label>', <search>) YIELD node AS n SET <assignment>
GRAPH.PROFILE <graph> "MERGE (n:<label> {id: <id>}) SET <assignment>"
"""

DELETIONS = """
<node> <DETACH|> DELETE n<on?>
<edge> DELETE <n|n|n, a|a, b|n, n><on?>
<edge> WITH n ORDER BY id(n) <DESC|> LIMIT <1|2> DELETE n
<node> WITH n ORDER BY id(n) <DESC|> LIMIT <1|2> DELETE n
MATCH p = (:<label> {id: <id>})-[:<type>]->() DELETE p
<node> SET <assignment> DELETE n
<node> DELETE n SET <assignment>
<edge> DELETE <n|a> SET <assignment>
<node> WITH n ORDER BY id(n) LIMIT 3 DELETE n <CREATE|MERGE> (<labels> <map>)
<edge> WITH a, n, b ORDER BY id(n) LIMIT 3 DELETE n <CREATE|MERGE> (a)-[:<type> <map>]->(b)
<node> OPTIONAL MATCH (n)-[e]-() DELETE e<, n|>
<node> WITH collect(n) AS found FOREACH (m IN found | DELETE m)
<node> CALL { WITH n DETACH DELETE n }
"""

# These queries fail after they have changed something, so the server has to undo their changes.
ROLLBACKS = """
CREATE (n:<L1|L2|L4> {<p1|p4>: <value>}) <failure>
<pair> WITH a, b LIMIT 1 CREATE (a)-[n:<R1|R4> <map>]->(b) <failure>
<node> SET <assignment> <failure>
<node> <SET|REMOVE> n:<label> <failure>
<node> DELETE n <failure>
<edge> SET <assignment> <failure>
<edge> DELETE <n|a> <failure>
MERGE (n:<label> {id: <id>}) <merged> <failure>
<node> SET n.p1 = 5, n.<key> = <{a: 1}|[null]|n|[[{a: 1}]]>
"""

INDEXES = """
CREATE INDEX FOR <entity> ON (n.<key><, n.p2|, n.id|>)<on?>
CREATE INDEX FOR <entity> ON (n.<id|p1>)
CREATE INDEX ON :<label>(<key>)
CREATE FULLTEXT INDEX FOR <entity> ON (n.<t1|t1|p1|t1, n.p2>) <OPTIONS {<text_option>}|>
CALL db.idx.fulltext.createNodeIndex('<label>', <'t1'|'t1', 'p1'|{field: 't1', <field_option>}>)
CALL db.idx.fulltext.createNodeIndex({label: '<label>', <text_option>}, '<t1|p1>')
DROP FULLTEXT INDEX FOR <entity> ON (n.<t1|p1>)
CALL db.idx.fulltext.drop('<label>')
CREATE VECTOR INDEX FOR <entity> ON (n.<v1|v1|p1>) OPTIONS {dimension: <2|2|2|3>, <vector_option>}
DROP VECTOR INDEX FOR <entity> ON (n.<v1|p1>)
"""

INDEX_DROPS = """
DROP INDEX FOR <entity> ON (n.<key>)
DROP INDEX ON :<label>(<key>)
"""

CONSTRAINTS = """
GRAPH.CONSTRAINT CREATE <graph> <UNIQUE|MANDATORY|MANDATORY> <subject> PROPERTIES <constrained>
GRAPH.CONSTRAINT DROP <graph> <UNIQUE|MANDATORY> <subject> PROPERTIES <constrained>
GRAPH.COPY g1 g3
GRAPH.CONSTRAINT DROP g1 UNIQUE <NODE L1 PROPERTIES 1 id|RELATIONSHIP R1 PROPERTIES 1 p1>
CREATE INDEX FOR (n:L1) ON (n.id) ; GRAPH.CONSTRAINT CREATE g1 UNIQUE NODE L1 PROPERTIES 1 id
CREATE INDEX FOR (n:L2) ON (n.p1, n.p2) ; GRAPH.CONSTRAINT CREATE g1 UNIQUE NODE L2 PROPERTIES 2 p1 p2
CREATE INDEX FOR ()-[n:R1]-() ON (n.p1) ; GRAPH.CONSTRAINT CREATE g1 UNIQUE RELATIONSHIP R1 PROPERTIES 1 p1
CREATE (<labels> <map>)
MERGE (n:<label> {id: <id>}) <merged>
<pair> WITH a, b LIMIT 1 CREATE (a)-[:<type> <map>]->(b)
"""

KEYS = """
GRAPH.COPY <graph> <g2|g3>
GRAPH.DELETE g2 ; GRAPH.COPY g1 g2 ; <seed> @g2
<removal>
<key_command>
MULTI ; CREATE (<labels> <map>) ; <node> SET <assignment> ; <EXEC|EXEC|DISCARD>
"""

# Only few scripts have these commands.
RARE = """
CREATE (n<labels> <map>)-[:<type> <map>]->(:L4 {p4: 1}) <failure>
UNWIND [1, 2, {a: 1}] AS x <CREATE|MERGE> (:<label> {<key>: x})
<pair> CREATE (a)-[n:<type> <map>]->(b) <failure>
<node> <REMOVE n.p8|SET n.p8 = null|REMOVE n:L8|SET n:L8><on?>
<node> SET <assignment> @g3
<GRAPH.DELETE|DEL> <graph>
RENAME <graph> g3
RESTORE <g1 0 @g1|g2 0 @g2|g3 0 @g1> REPLACE
MERGE (n:<label> {<key>: reduce(s = 'x', i IN range(1, <5|12>) | s + s)})
"""

READS = """
GRAPH.RO_QUERY <graph> "<read>"
GRAPH.<RO_QUERY|QUERY|PROFILE|EXPLAIN> <graph> "<read>"
GRAPH.RO_QUERY <graph> "CALL <procedure>" <--compact|TIMEOUT 1000|>
GRAPH.<RO_QUERY|EXPLAIN> <graph> "<node> SET <assignment>"
<status>
"""

VALUES = {
    "graph": "g1 g1 g1 g2",
    "on": [" @g2"],
    "seed": [
        "CREATE (:L1 {id: 1, p1: 1, p2: 2})-[:R1 {id: 1, p1: 1}]->(:L2 {id: 2, t1: 'hello', p3: <text>})"
        "-[:R2]->(:L1:L2:L3 {id: 3, v1: vecf32([1, 2])})"
    ],
    "label": "L1 L1 L1 L2 L2 L3",
    "labels": ["", ":<label>", ":<label>", ":L1:L2", ":L3:L2:L1"],
    "type": "R1 R1 R2",
    "key": "p1 p1 p1 p2 p2 p3 id t1",
    "id": "1 1 2 2 3 4",
    "count": "2 3 5 5 12 12 40 150",
    "number": """0 1 1 2 -1 1.0 1.5 -0.0 0.1 255 65536 4294967296 9007199254740993 9223372036854775807
        -9223372036854775808 1e308 1e-300 0.30000000000000004""",
    "text": ["''", "'a'", "'A'", "'hello'", "'hello world'", "'the running dogs'", "'日本 é'", "'a,b-c'"],
    "scalar": ["<number>", "<id>", "<text>", "<true|false>", "null", "[1, 'a']"],
    "vector": ["vecf32([<id>, <id>])", "vecf32([<0|0.1|-1|1e30>, <id>])", "vecf32(<[]|[1, 2, 3]|[0, 0]>)"],
    "temporal": [
        "date('<2025-09-15|1969-12-31|0001-01-01|9999-12-31>')",
        "localtime('<00:00:00|23:59:59>')",
        "localdatetime('<2025-06-29T13:45:00|1900-01-01T00:00:00>')",
        "duration('<P1Y2M3DT4H5M6S|PT0S|P40D>')",
    ],
    "value": [
        "<id>",
        "<id>",
        "<number>",
        "<text>",
        "<scalar>",
        "<true|false|null>",
        "<vector>",
        "<temporal>",
        "intern(<text>)",
        "point({latitude: <0|32.07|-90>, longitude: <0|34.78|180>})",
        "<[]|[[]]|[1, 2]|[<number>, <text>]|[[1], [true, ['a']]]|range(1, 300)>",
        "[<temporal>, <vector>, intern('a'), point({latitude: 1, longitude: 2})]",
        "<0.0 / 0.0|1.0 / 0.0|-1.0 / 0.0|toUpper('a')|toString(1.5)|split('a b', ' ')|toJSON({a: 1})>",
        "string.join(toStringList(range(1, <20|100|2000>)), ' ')",
    ],
    "map": ["", "{id: <id>}", "{id: <id>, p1: <value>}", "{p1: <value>, p2: <value>}", "{t1: <text>}"],
    "assignment": [
        "n.<key> = <value>",
        "n.<key> = <value>",
        "n.<key> = null",
        "n.<key> = n.<key>",
        "n.<id|p1> = n.<id|p1> + 1",
        "n = {}",
        "n = {id: <id>, <p1|p2>: <value>}",
        "n += {<p1|id>: <value>, p2: <value>}",
        "n += {<key>: null}",
    ],
    "merged": [
        "",
        "ON CREATE SET <assignment>",
        "ON MATCH SET <assignment>",
        "ON CREATE SET n:<label>, <assignment> ON MATCH SET n:<label>, <assignment>",
        "SET <assignment>",
    ],
    "node": [
        "MATCH (n)",
        "MATCH (n:<label>)",
        "MATCH (n:<label> {id: <id>})",
        "MATCH (n {id: <id>})",
        "MATCH (n:<label>) WHERE n.<id|p1> >= <id>",
        "MATCH (n) WHERE id(n) <% 2|% 3|> = <0|1>",
    ],
    "edge": [
        "MATCH (a)-[n]->(b)",
        "MATCH (a)-[n:<type>]->(b)",
        "MATCH (a)-[n:<type> {id: <id>}]->(b)",
        "MATCH (a:<label>)-[n]-(b)",
        "MATCH (a)-[n]->(b) WHERE id(n) % 2 = <0|1>",
    ],
    "pair": ["MATCH (a<:L1|> {id: <id>}), (b {id: <id>}) WITH a, b ORDER BY id(a), id(b) LIMIT <1|1|4>"],
    "failure": ["WITH n UNWIND [1, 0] AS z RETURN 1 / z", "WITH count(n) AS c RETURN 1 / (c - c)"],
    "entity": ["(n:<label>)", "(n:<label>)", "()-[n:<type>]-()"],
    "subject": ["NODE <label>", "RELATIONSHIP <type>"],
    "constrained": ["1 id", "1 id", "1 p1", "2 p1 p2", "2 id p1", "1 p3"],
    "text_option": ["language: 'German'", "stopwords: ['hello', 'a']", "stopwords: []"],
    "field_option": ["phonetic: 'dm:en'", "weight: <2|0.5>", "nostem: true"],
    "vector_option": [
        "similarityFunction: '<euclidean|cosine>'<, M: 32, efConstruction: 100|, efRuntime: 20|>"
    ],
    "search": ["'hello'", "'hel*'", "'%helo%'", "'run'", "'hello -world'"],
    "removal": [
        "GRAPH.DELETE g3",
        "GRAPH.DELETE g1 ; <seed>",
        "<GRAPH.DELETE|DEL|UNLINK> g2 ; <seed> @g2",
        "PEXPIREAT g2 1 ; <seed> @g2",
    ],
    "key_command": [
        "<RENAME|RENAMENX> g2 g3 ; <seed> @g2",
        "RENAME g2 g1 ; <seed> @g2",
        "RENAME g1 g3 ; RENAME g3 g1",
        "COPY <graph> g3 <REPLACE|>",
        "PEXPIREAT <graph> 4000000000000",
        "PERSIST <graph>",
        "SET g3 text",
    ],
    "read": [
        "<node> RETURN n, labels(n), keys(n), toJSON(n), indegree(n), outdegree(n, '<type>')",
        "<edge> RETURN n, type(n), startNode(n), endNode(n) ORDER BY n.<key> SKIP 1 LIMIT 5",
        "MATCH (n:<label>) WHERE n.<key> <comparison> <value> RETURN n",
        "MATCH (n:<label>) WHERE 1000 > distance(n.p1, point({latitude: 0, longitude: 0})) RETURN n",
        "MATCH (n:<label>) WHERE <id> IN n.p1 OR n.id > <number> RETURN count(n)",
        "MATCH p = (:<label> {id: <id>})-[*<0|1>..2]->() RETURN p LIMIT 20",
        "<pair> RETURN shortestPath((a)-[*]->(b))",
        "<pair> MATCH p = allShortestPaths((a)-[*..3]->(b)) RETURN p LIMIT 20",
        "<node> RETURN n.<key>, <min|max|sum|avg|collect|stDev>(n.<key>)",
        "<node> RETURN [(n)-[e]->(m) | m.id] AS x UNION RETURN <value> AS x",
        "<pair> CALL algo.BFS(a, <0|2>, <null|'R1'>) YIELD nodes, edges RETURN nodes, edges",
        "<pair> CALL algo.SPpaths({sourceNode: a, targetNode: b, maxLen: 3}) YIELD path RETURN path",
        "<pair> CALL algo.SSpaths({sourceNode: a, weightProp: 'id', maxLen: 2}) YIELD path RETURN path",
    ],
    "procedure": [
        "db.<labels|relationshipTypes|propertyKeys|indexes|constraints|meta.stats>()",
        "dbms.<procedures|functions>()",
        "db.idx.fulltext.<queryNodes('L1'|queryRelationships('R1'>, <search>)",
        "db.idx.vector.<queryNodes('L1'|queryRelationships('R1'>, 'v1', 3, <vector>)",
        "algo.pageRank(<null|'L1'>, <null|'R1'>)",
        "algo.<WCC|MSF|betweenness|labelPropagation|HarmonicCentrality>(<scope>)",
    ],
    "comparison": ["=", "=", ">", "IN", "STARTS WITH"],
    "scope": ["null", "{nodeLabels: ['<label>']}", "{relationshipTypes: ['<type>']}"],
    "status": [
        "GRAPH.LIST",
        "GRAPH.INFO <RunningQueries|WaitingQueries|ObjectPool|>",
        "GRAPH.MEMORY USAGE <graph> <SAMPLES 1|SAMPLES 500|>",
        "GRAPH.SLOWLOG <graph> <RESET|>",
        "GRAPH.CONFIG GET *",
        "GRAPH.UDF LIST",
        "<MEMORY USAGE|TYPE|TOUCH|OBJECT ENCODING|DUMP> <graph>",
        "INFO everything",
    ],
}

# Constraints mostly meet ordinary values, which collide more often.
ORDINARY_VALUES = {
    "text": ["'a'", "'A'", "'hello'", "'hello world'"],
    "value": ["<id>", "<id>", "<id>.0", "<text>", "<scalar>", "<vector>", "<temporal>", "intern(<text>)"],
}

OPENING = """
<seed>
<seed> @g2
"""

SHARED = UPDATES + DELETIONS + ROLLBACKS + INDEXES + READS
PLAIN_SCRIPT = Templates(SHARED + KEYS + CREATIONS + INDEX_DROPS, opening=OPENING, **VALUES)
CONSTRAINED_SCRIPT = Templates(SHARED + CONSTRAINTS * 4, opening=OPENING, **(VALUES | ORDINARY_VALUES))
UNUSUAL_SCRIPT = Templates(
    SHARED + KEYS + CREATIONS + INDEX_DROPS + CONSTRAINTS + RARE * 2, opening=OPENING, **VALUES
)


def make_script(random: Random) -> list[str]:
    """Returns the commands for one namespace. One script in two hundred mixes all kinds of command."""
    scripts = [PLAIN_SCRIPT, CONSTRAINED_SCRIPT, UNUSUAL_SCRIPT]
    (script,) = random.choices(scripts, weights=[160, 39, 1])
    return script(random)
