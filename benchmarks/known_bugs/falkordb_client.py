"""The client of FalkorDB, with its modelled operations, its commands and its dumps."""

import json
import re
import shlex
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from random import Random
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from stormcellar import Answer, Behaviour, Client, LargeValues, Namespace, Node, Refused

from falkordb_commands import GRAPHS, make_script

CYPHER_CLAUSES = {"CALL", "CREATE", "CYPHER", "DROP", "FOREACH", "MATCH", "MERGE", "OPTIONAL", "UNWIND"}
DELAYED_COPY_SHARE = 0.03
CONSTRUCTION_LIMIT_S = 8
CONSTRUCTION_PAUSE_S = 0.02
# A vector index is approximate, so it only has to find every vector while it has very few.
EXACT_VECTOR_SEARCH_LIMIT = 10
RANGE_CONDITIONS = {"one": "n.{} = 1", "numbers": "n.{} > 1", "texts": "n.{} >= 'a'", "member": "1 IN n.{}"}
SEARCHES = ("hello", "run", "the", "dog*")
CONTENTS = {
    "nodes": "MATCH (n) RETURN id(n), labels(n), properties(n)",
    "edges": "MATCH (a)-[e]->(b) RETURN id(e), type(e), id(a), id(b), properties(e)",
    "labels": "CALL db.labels()",
    "types": "CALL db.relationshipTypes()",
    "keys": "CALL db.propertyKeys()",
}
SCANS = {
    "node-count": "MATCH (n) RETURN count(n)",
    "edge-count": "MATCH ()-[e]->() RETURN count(e)",
    "neighbours": "MATCH (a)-->(b) RETURN DISTINCT id(a), id(b)",
    "incoming": "MATCH (b) WITH b MATCH (b)<-[e]-(a) RETURN id(e), id(a), id(b)",
}

# The types of the values in a compact response.
NULL, STRING, INTEGER, BOOLEAN, DOUBLE, ARRAY, MAP = 1, 2, 3, 4, 5, 6, 10
TYPE_NAMES = {
    DOUBLE: "float",
    11: "point",
    12: "vector",
    13: "datetime",
    14: "date",
    15: "time",
    16: "duration",
}


def connect(node: Node, timeout_s: float = 10) -> redis.Redis:
    """Returns a connection without retries, which is opened by its first command."""
    return redis.Redis(
        node.host,
        node.port,
        socket_timeout=timeout_s,
        socket_connect_timeout=timeout_s,
        retry=Retry(NoBackoff(), 0),
        protocol=2,
    )


def graph_key(space: Namespace, graph: str) -> str:
    """The key of one of a namespace's graphs."""
    return f"{space}:{graph}"


def decode(typed: list[Any]) -> Any:
    """Decodes a value of a compact response. A type that JSON could blur becomes text with its name."""
    kind, value = typed
    if kind in (NULL, INTEGER):
        return value
    if kind == STRING:
        return value.decode(errors="backslashreplace")
    if kind == BOOLEAN:
        return value == b"true"
    if kind == ARRAY:
        return [decode(element) for element in value]
    if kind == MAP:
        return {name.decode(): decode(entry) for name, entry in zip(value[::2], value[1::2], strict=True)}
    return f"{TYPE_NAMES.get(kind, kind)}({value!r})"


def rows_of(response: list[Any]) -> list[list[Any]]:
    """Returns the rows of a compact response, or raises the error with which it ends."""
    if isinstance(response[-1], redis.ResponseError):
        raise response[-1]
    if len(response) == 1:
        return []
    return [[decode(cell) for cell in row] for row in response[1]]


class Graph:
    """One graph at one node."""

    def __init__(self, connection: redis.Redis, key: str) -> None:
        self.connection = connection
        self.key = key

    def query(self, cypher: str, command: str = "GRAPH.RO_QUERY") -> list[list[Any]]:
        """Returns the rows of a query, which may only read unless you pass another command."""
        return rows_of(self.connection.execute_command(command, self.key, cypher, "--compact"))

    def query_all(self, queries: dict[str, str]) -> dict[str, list[list[Any]]]:
        """Sends several queries that only read in one round trip, and returns their rows by name."""
        with self.connection.pipeline(transaction=False) as pipeline:
            for cypher in queries.values():
                pipeline.execute_command("GRAPH.RO_QUERY", self.key, cypher, "--compact")
            responses = pipeline.execute()
        return {name: rows_of(response) for name, response in zip(queries, responses, strict=True)}

    def column(self, cypher: str) -> list[Any]:
        """Returns the first column of a query."""
        return [row[0] for row in self.query(cypher)]

    def exists(self) -> bool:
        """Returns whether the key holds a graph."""
        return self.connection.type(self.key) == b"graphdata"

    def wait_for_definitions(self) -> None:
        """Waits until the indexes and constraints, which are built in the background, are ready."""
        deadline = time.monotonic() + CONSTRUCTION_LIMIT_S
        while time.monotonic() < deadline:
            states = self.column("CALL db.indexes() YIELD status")
            states += self.column("CALL db.constraints() YIELD status")
            if set(states) <= {"OPERATIONAL", "FAILED"}:
                return
            time.sleep(CONSTRUCTION_PAUSE_S)

    def dump(self) -> dict[str, Any]:
        """Returns the data and the definitions. Ids are included, because replication refers to them."""
        self.wait_for_definitions()
        rows = self.query_all(CONTENTS)
        schema = {part: [name for (name,) in rows[part]] for part in ("labels", "types", "keys")}
        return {
            "nodes": {
                f"n{node}": {"labels": sorted(labels), "properties": properties}
                for node, labels, properties in rows["nodes"]
            },
            "edges": {
                f"e{edge}": {"link": link, "properties": values} for edge, *link, values in rows["edges"]
            },
            "schema": schema,
            "scans": self.dump_scans(schema["labels"], schema["types"]),
            "indexes": self.dump_indexes(),
            "constraints": self.dump_constraints(),
            "expiry": self.connection.pexpiretime(self.key),
        }

    def dump_scans(self, labels: list[str], types: list[str]) -> dict[str, str]:
        """Returns what the counters and the matrices say, which are stored apart from the entities."""
        queries = dict(SCANS)
        patterns = {label: f"(n:{label})" for label in labels}
        patterns |= {name: f"()-[n:{name}]->()" for name in types}
        for name, pattern in patterns.items():
            queries[f"{name}-members"] = f"MATCH {pattern} RETURN id(n)"
            queries[f"{name}-count"] = f"MATCH {pattern} RETURN count(n)"
        return {name: str(sorted(rows)) for name, rows in self.query_all(queries).items()}

    def dump_constraints(self) -> dict[str, str]:
        """Returns the constraints. A failed one is not enforced, and only reports a rejected request."""
        rows = self.query("CALL db.constraints() YIELD type, label, properties, status")
        return {
            f"{kind}-{label}-{'-'.join(properties)}": status
            for kind, label, properties, status in rows
            if status != "FAILED"
        }

    def dump_indexes(self) -> dict[str, Any]:
        """Returns the definition of each index, and the entities that some lookups in it find."""
        rows = self.query(
            "CALL db.indexes() YIELD label, types, options, language, stopwords, entitytype, status"
        )
        indexes = {}
        for label, fields, options, language, stopwords, entity_type, status in rows:
            indexes[label] = {
                "fields": {field: sorted(kinds) for field, kinds in fields.items()},
                "options": options,
                "language": language,
                "stopwords": sorted(stopwords or []),
                "status": status,
                "lookups": self.look_up(label, entity_type == "NODE", fields, options),
            }
        return indexes

    def look_up(
        self, label: str, of_nodes: bool, fields: dict[str, list[str]], options: dict[str, Any]
    ) -> dict[str, Any]:
        """Returns the ids that the range, full-text and vector indexes of a label or type find."""
        pattern = f"(n:{label})" if of_nodes else f"()-[n:{label}]->()"
        procedure = "queryNodes" if of_nodes else "queryRelationships"
        ids = f"YIELD {'node' if of_nodes else 'relationship'} AS n RETURN id(n)"
        queries = {}
        for field, kinds in fields.items():
            if "RANGE" in kinds:
                for name, condition in RANGE_CONDITIONS.items():
                    queries[f"range/{field}/{name}"] = (
                        f"MATCH {pattern} WHERE {condition.format(field)} RETURN id(n)"
                    )
            if "FULLTEXT" in kinds:
                for term in SEARCHES:
                    queries[f"fulltext/{term}"] = (
                        f"CALL db.idx.fulltext.{procedure}('{label}', '{term}') {ids}"
                    )
            if "VECTOR" in kinds and self.has_few(pattern):
                vector = [1] * options.get(field, {}).get("dimension", 2)
                queries[f"vector/{field}"] = (
                    f"CALL db.idx.vector.{procedure}('{label}', '{field}', 100, vecf32({vector})) {ids}"
                )
        lookups: dict[str, dict[str, Any]] = {}
        for name, cypher in queries.items():
            kind, _, detail = name.partition("/")
            lookups.setdefault(kind, {})[detail] = self.ids_or_refusal(cypher)
        return lookups

    def has_few(self, pattern: str) -> bool:
        """Returns whether so few entities match that a search for vectors is exact."""
        return self.column(f"MATCH {pattern} RETURN count(n)")[0] <= EXACT_VECTOR_SEARCH_LIMIT

    def ids_or_refusal(self, cypher: str) -> list[int] | str:
        """Returns the sorted ids that a query finds. A property of another type may make it fail."""
        try:
            return sorted(self.column(cypher))
        except redis.ResponseError as error:
            if "Type mismatch" not in str(error):
                raise
            return "type mismatch"


class FalkorDBClient(Client):
    """Sends all operations to the primary, and only reads dumps and replicas from other nodes.

    A register is a node with a property, and a set is a node with an edge to each of its elements.
    """

    large_values = LargeValues()
    # Without this behaviour, a script waits for each index or constraint before it continues.
    unfinished_definitions = Behaviour(workloads=["dumps"])

    def open(self) -> None:
        self.primary = connect(self.nodes[0])
        self.local = connect(self.node)

    def close(self) -> None:
        self.primary.close()
        self.local.close()

    def read(self, key: str) -> Answer:
        return self.answer(self.read_from(self.primary, key))

    def write(self, key: str, value: Any) -> Answer:
        self.change(f"MERGE (n:{self.match(key)}) SET n.value = {self.literal(value)}")
        return self.answer(None)

    def delete(self, key: str) -> Answer:
        self.change(f"MATCH (n:{self.match(key)}) DELETE n")
        return self.answer(None)

    def cas(self, key: str, old: Any, new: Any) -> Answer:
        if old is None:
            found = f"MERGE (n:{self.match(key)}) WITH n WHERE n.value IS NULL"
        else:
            found = f"MATCH (n:{self.match(key)}) WHERE n.value = {self.literal(old)}"
        return self.answer(bool(self.change(f"{found} SET n.value = {self.literal(new)} RETURN 1")))

    def add(self, key: str, element: Any) -> Answer:
        self.change(f"MERGE (n:{self.match(key)}) CREATE (n)-[:HAS]->({{value: {self.literal(element)}}})")
        return self.answer(None)

    def copies(self, key: str) -> dict[str, Any]:
        values = {}
        for node in self.nodes:
            with connect(node) as connection:
                values[node.name] = self.read_from(connection, key)
        return values

    def read_from(self, connection: redis.Redis, key: str) -> Any:
        """Returns the value of a register, or the elements of a set, at one node."""
        graph = Graph(connection, "model")
        if str(key).startswith("set/"):
            stored = graph.column(f"MATCH (:{self.match(key)})-[:HAS]->(m) RETURN m.value")
            return sorted(json.loads(self.unpadded(text)) for text in stored)
        stored = graph.column(f"MATCH (n:{self.match(key)}) RETURN n.value")
        assert len(stored) <= 1, f"MERGE has created {len(stored)} nodes for one key"
        return json.loads(self.unpadded(stored[0])) if stored else None

    def change(self, cypher: str) -> list[list[Any]]:
        """Runs a query that changes the graph of the modelled workloads."""
        with refusals():
            return Graph(self.primary, "model").query(cypher, "GRAPH.QUERY")

    def match(self, key: str) -> str:
        """The label and properties of a key's node."""
        return f"Key {{key: {json.dumps(str(key))}}}"

    def literal(self, value: Any) -> str:
        """A value as a string in Cypher."""
        return json.dumps(self.padded(json.dumps(value)))

    def answer(self, value: Any) -> Answer:
        """A result that has come from the primary."""
        return Answer(value, via=self.nodes[0].name)

    def script(self, random: Random) -> list[str]:
        """Returns the commands for a namespace, of which few copy a graph while indexing is delayed."""
        commands = make_script(random)
        if self.database.delay_indexing and random.random() > DELAYED_COPY_SHARE:
            return [command for command in commands if "GRAPH.COPY" not in command]
        return commands

    def execute(self, space: Namespace, command: str) -> None:
        """Sends all parts of a command, even after an error, so that a MULTI is always closed."""
        errors = []
        for part in command.split(" ; "):
            try:
                self.primary.execute_command(*self.arguments(space, part))
            except redis.ResponseError as error:
                errors.append(str(error))
            if re.search("INDEX|Index|CONSTRAINT", part) and not self.unfinished_definitions:
                self.wait_for_definitions(space, part)
        if len(errors) == len(command.split(" ; ")):
            raise Refused(errors[0])

    def arguments(self, space: Namespace, command: str) -> list[str | bytes]:
        """Translates a command for Redis. The argument `@g1` stands for the result of `DUMP g1`."""
        if command.split()[0] in CYPHER_CLAUSES:
            cypher, _, graph = command.partition(" @")
            return ["GRAPH.QUERY", graph_key(space, graph.strip() or "g1"), cypher]
        arguments: list[str | bytes] = []
        for word in shlex.split(command):
            if word in GRAPHS:
                arguments.append(graph_key(space, word))
            elif word.removeprefix("@") in GRAPHS:
                arguments.append(self.primary.dump(graph_key(space, word[1:])) or b"")
            else:
                arguments.append(word)
        return arguments

    def wait_for_definitions(self, space: Namespace, command: str) -> None:
        """Waits until the primary has built the indexes and constraints of a command's graph."""
        # Most definitions are ready after this pause, so that few status queries are needed.
        time.sleep(CONSTRUCTION_PAUSE_S)
        name = "g2" if "g2" in command else "g1"
        # Another writer may delete the graph at any time.
        with suppress(redis.ResponseError):
            Graph(self.primary, graph_key(space, name)).wait_for_definitions()

    def dump(self, space: Namespace) -> dict[str, Any]:
        """Returns the graphs of a namespace. Blank ones have their own path, and so their own findings."""
        dump: dict[str, Any] = {}
        for name in GRAPHS:
            graph = Graph(self.local, graph_key(space, name))
            if graph.exists():
                contents = graph.dump()
                if contents["nodes"] or any(contents["schema"].values()):
                    dump[name] = contents
                else:
                    dump[f"blank-{name}"] = contents["expiry"]
            elif self.local.exists(graph.key):
                dump[f"string-{name}"] = repr(self.local.get(graph.key))
        return dump

    def is_caught_up(self, space: Namespace) -> bool:
        return self.database.has_caught_up_with(self.node, self.nodes[0])


@contextmanager
def refusals() -> Iterator[None]:
    """Turns the server's errors into refusals, because a query that fails is rolled back."""
    try:
        yield
    except (redis.ResponseError, redis.BusyLoadingError) as error:
        raise Refused(str(error)) from error
