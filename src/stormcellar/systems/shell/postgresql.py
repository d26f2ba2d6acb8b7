"""Requests for `psql`. A transaction depends on its reads, so reports show its code instead."""

import json
from collections.abc import Mapping, Sequence
from shlex import join
from typing import Any

from stormcellar.systems import Node
from stormcellar.systems.clients.postgresql_schemas import ENUMS, OBJECT_SECTIONS, OBJECTS, RELATIONS
from stormcellar.systems.shell.scripted import readable

FUNCTIONS = r"""needs psql
unset "${!PG@}"
ask() { timeout --foreground 60 psql -XAqtw -h "${1%:*}" -p "${1##*:}" "${@:2}"; }
query() { ask "$1" -c "SET search_path = $2" -c "$3"; }  # ADDRESS SCHEMA SQL
sql() {  # the same, but it first creates the schema
  [[ $created = *" $1/$2 "* ]] || { ask "$1" -c "CREATE SCHEMA $2" &>/dev/null; created+=" $1/$2 "; }
  query "$@"
}
back_up_and_restore() {  # ADDRESS
  local space server=(-w -h "${1%:*}" -p "${1##*:}")
  needs pg_dump pg_restore
  for space in $namespaces; do
    pg_dump "${server[@]}" -Fc -n "$space" -f backup && ask "$1" -c "DROP SCHEMA $space CASCADE" || return
    pg_restore "${server[@]}" -d "$PGDATABASE" backup || echo "pg_restore has reported errors"
  done
}"""
LOGIN = {
    "user": "postgres",
    "dbname": "postgres",
    "password": "***",
    "options": r"-c synchronous_commit=local -c default_transaction_isolation=read\ committed",
}
"""A command waits for no standby, and a standby refuses SERIALIZABLE."""
ELEMENTS = "CREATE TABLE IF NOT EXISTS elements (name text, element bigint, PRIMARY KEY (name, element))"
TASKS = {"vacuum": "VACUUM (FREEZE) kv, events", "vacuum_full": "VACUUM FULL kv"}
UPSERT = "INSERT INTO kv VALUES ({}, {}) ON CONFLICT (key) DO UPDATE SET value = {}excluded.value"


def request(tables: str, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
    match method, *arguments:
        case ["once"]:
            return query(nodes[0], tables)
        case "read", key:
            return query(nodes[0], f"SELECT value FROM kv WHERE key = {literal(key)}")
        case "write", key, value:
            return query(nodes[0], UPSERT.format(literal(key), literal(json.dumps(value)), ""))
        case "add", key, element:
            return query(
                nodes[0], UPSERT.format(literal(key), literal(json.dumps([element])), "kv.value || ")
            )
        case ["checkpoint"]:
            return query(node, "CHECKPOINT")
        case ["vacuum" | "vacuum_full"]:
            return query(nodes[0], TASKS[method])
        case ["backup_and_restore"]:
            return f"back_up_and_restore {nodes[0].address}"
    return of_compatible(LOGIN, method, arguments, node, nodes)


def of_compatible(
    login: Mapping[str, Any], method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]
) -> str:
    match method, *arguments:
        case ["open"]:
            settings = {**login, "password": "***"} if login.get("password") else login
            variables = [
                f"PG{name.replace('dbname', 'database').upper()}={value}" for name, value in settings.items()
            ]
            return f"{FUNCTIONS}\nexport PGCLIENTENCODING=UTF8 {join(variables)}"
        case "execute", space, command:
            return execute(nodes[0], space, command)
        case "dump", space, *path:
            return f"query {node.address} {space} {readable(_part(space, path))} | sort"
        case ["healthy"]:
            return query(node, "SELECT 1")
        case "add", key, element:
            return execute(
                nodes[0],
                "stormcellar",
                f"{ELEMENTS}; INSERT INTO elements VALUES ({literal(key)}, {element:d})",
            )
        case "read", key if key.startswith("set/"):
            return execute(
                nodes[0],
                "stormcellar",
                f"{ELEMENTS}; SELECT element FROM elements WHERE name = {literal(key)}",
            )
    return ""


def execute(node: Node, space: str, command: str) -> str:
    return f"sql {node.address} {space} {readable(command)}"


def query(node: Node, sql: str) -> str:
    return f"ask {node.address} -c {readable(sql)}"


def literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _part(space: str, path: Sequence[str]) -> str:
    """The query for a part of a dump. Tables and their rows need none of PostgreSQL's own catalogs."""
    tables = f"SELECT table_name FROM information_schema.tables WHERE table_schema = {literal(space)}"
    match path:
        case "enums", *_:
            return ENUMS % literal(space)
        case section, name if section in OBJECT_SECTIONS:
            objects = f"({OBJECTS % literal(space)}) o (section, name, definition)"
            return f"SELECT definition FROM {objects} WHERE section = '{section}' AND name = {literal(name)}"
        case "tables", name:
            return f"{tables} AND table_name = {literal(name)}"
        case "sequences", name, "position" | "unlogged", *_:
            return f"SELECT last_value, is_called FROM {identifier(name)}"
        case _, name, "rows" | "unlogged", *_:
            return f"SELECT * FROM {identifier(name)}"
        case _, name, *part:
            relations = f"({RELATIONS % literal(space)}) r (name, kind, unlogged, populated, facts)"
            keys = ", ".join(map(literal, part))
            return (
                f"SELECT facts::jsonb #> ARRAY[{keys}]::text[] FROM {relations} WHERE name = {literal(name)}"
            )
    return tables
