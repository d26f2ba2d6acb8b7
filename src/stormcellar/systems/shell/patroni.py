"""Requests for `psql`, each of which goes to the client's own node of Patroni."""

import json
from collections.abc import Sequence
from typing import Any

from stormcellar.systems import Node
from stormcellar.systems.shell import postgresql

LOGIN = {"user": "postgres", "dbname": "postgres", "password": "***"}
UPSERT = "INSERT INTO kv VALUES ({}, {}) ON CONFLICT (key) DO UPDATE SET value = {}"


def request(tables: str, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
    match method, *arguments:
        case ["open" | "healthy"]:
            return postgresql.of_compatible(LOGIN, method, arguments, node, nodes)
        case ["once"]:  # only the primary accepts it, and any node may have become that
            return " || ".join(postgresql.query(each, tables) for each in nodes)
        case "read", key:
            return _upsert(node, key, "NULL", "kv.value RETURNING value")
        case "write", key, value:
            return _upsert(node, key, postgresql.literal(json.dumps(value)), "excluded.value")
        case "add", key, element:
            elements = postgresql.literal(json.dumps([element]))
            return _upsert(node, key, elements, "coalesce(kv.value, '[]') || excluded.value")
    return ""


def _upsert(node: Node, key: str, first: str, later: str) -> str:
    return postgresql.query(node, UPSERT.format(postgresql.literal(key), first, later))
