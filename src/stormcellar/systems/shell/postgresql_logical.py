"""Requests for `psql` at a publisher and its subscribers."""

import json
from collections.abc import Sequence
from typing import Any

from stormcellar.systems import Node
from stormcellar.systems.clients.postgresql_logical import ADDING, REFRESH, SUBSCRIPTION
from stormcellar.systems.commands.postgresql_logical import AT_SUBSCRIBERS
from stormcellar.systems.shell.postgresql import LOGIN, execute, literal, of_compatible, query

ALTER = f"ALTER SUBSCRIPTION {SUBSCRIPTION}"
CHANGES = {"disable_subscription": "DISABLE", "enable_subscription": "ENABLE"}
ROWS = """SELECT format('SELECT %s FROM %I.%I WHERE %s;',
  coalesce(translate(to_jsonb(t) ->> 'attnames', '[]', ''), '*'), schemaname, tablename, {condition})
FROM pg_publication_tables t WHERE schemaname = {space} AND tablename LIKE {table}"""
"""Writes the query for the published columns of a table."""


def request(method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
    publisher, *subscribers = nodes
    subscriber = nodes[-1] if node == publisher else node
    match method, *arguments:
        case "execute", space, command if command.startswith(AT_SUBSCRIBERS):
            return " && ".join(
                execute(each, space, command.removeprefix(AT_SUBSCRIBERS)) for each in subscribers
            )
        case "execute", space, command if adding := ADDING.match(command):
            published = f"SELECT 1 FROM pg_publication_rel WHERE prrelid = to_regclass('{space}.{adding[1]}')"
            steps = [f"[[ ! $({query(publisher, published)}) ]]"]
            for each in subscribers:
                steps += [query(each, REFRESH), execute(each, space, f"TRUNCATE {adding[1]}")]
            return " &&\n  ".join([*steps, execute(publisher, space, command)])
        case "dump", space, *path:
            condition = "coalesce(to_jsonb(t) ->> 'rowfilter', 'true')" if node == publisher else "'true'"
            rows = ROWS.format(
                condition=condition, space=literal(space), table=literal(path[1] if path[1:] else "%")
            )
            look = f"{query(publisher, rows)} | ask {node.address} -v ON_ERROR_STOP=1 | sort"
            return look if node == publisher else f"{query(node, REFRESH)}; {look}"
        case "add", key, element:
            return query(
                publisher, f"INSERT INTO elements VALUES ({literal(key)}, {literal(json.dumps(element))})"
            )
        case "read", key if key.startswith("set/"):
            return query(publisher, f"SELECT element FROM elements WHERE key = {literal(key)}")
        case ["disable_subscription" | "enable_subscription"]:
            return query(subscriber, f"{ALTER} {CHANGES[method]}")
        case ["switch_format"]:
            other = query(subscriber, "SELECT (NOT subbinary)::text FROM pg_subscription")
            return f'ask {subscriber.address} -c "{ALTER} SET (binary = $({other}))"'
        case ["end_senders"]:
            return query(publisher, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication")
        case ["checkpoint"]:
            return query(node, "CHECKPOINT")
    return of_compatible(LOGIN, method, arguments, node, nodes)
