"""Requests for RabbitMQ's management API, which has no transactions, and cannot read a stream."""

import json
from collections.abc import Sequence
from shlex import join, quote
from typing import Any

from stormcellar.systems import Node
from stormcellar.systems.clients.rabbitmq_management import MANAGEMENT
from stormcellar.systems.shell.scripted import compact_json, part_at

FUNCTIONS = r"""needs curl jq
api() {  # ADDRESS METHOD PATH [JSON]
  printf %s "$4" >body
  curl -qsS -m 20 --fail-with-body -w '\n' -X "$2" "http://$1/api/$3" --data-binary @body \
    -H content-type:application/json -K - <<<'user = test:***'
}
export_and_import() {  # ADDRESS VHOST
  local backup name permissions permission
  backup=$(api "$1" GET "definitions/$2") || return
  permissions=$(api "$1" GET "vhosts/$2/topic-permissions") || return
  for name in $(jq -r '.exchanges[].name' <<<"$backup"); do api "$1" DELETE "exchanges/$2/$name"; done
  api "$1" POST "definitions/$2" "$backup"
  jq -c '.[]' <<<"$permissions" | while read -r permission; do
    api "$1" PUT "topic-permissions/$2/$(jq -r .user <<<"$permission")" "$permission"
  done
}"""
ACK_MODES = {"ack": "ack_requeue_false", "requeue": "reject_requeue_true"}
LISTS = {
    "operator-policies": "operator-policies/{}",
    "limits": "vhost-limits/{}",
    "permissions": "vhosts/{}/permissions",
    "topic-permissions": "vhosts/{}/topic-permissions",
}
STATISTICS_S = 11
"""The API's count of messages may be two of its intervals old."""


def request(method: str, arguments: Sequence[Any], node: Node) -> str:
    api = f"api {node.at(MANAGEMENT)}"
    match method, *arguments:
        case ["open"]:
            return FUNCTIONS
        case "execute", space, command if " ; " not in command:
            return _command(api, space, command.replace("V0", space))
        case "dump", space, *path:
            return _look(api, space, path)
        case ["healthy"]:
            return f"{api} GET vhosts"
        case ["rebalance"]:
            return f"{api} POST rebalance/queues"
        case ["export_and_import"]:
            return f"for space in $namespaces; do export_and_import {node.at(MANAGEMENT)} $space; done"
    return ""


def _command(api: str, space: str, command: str) -> str:
    verb, target, *rest = command.split(maxsplit=2)
    if verb.isupper():
        return f"{api} {join([verb, target, *rest])}"
    if verb == "publish":
        key, text, fields = rest[0].split(maxsplit=2)
        unit, _, count = text.partition("*")
        message = {
            "routing_key": key.strip("-"),
            "properties": {"delivery_mode": 2, **json.loads(fields)},
            "payload_encoding": "string",
        }
        body = f'{compact_json(message)} | .payload = ({json.dumps(unit)} * {int(count or 1)} // "")'
        path = f"exchanges/{space}/{target.strip('-') or 'amq.default'}/publish"
        return f'{api} POST {quote(path)} "$(jq -cn {quote(body)})"'
    gets = []
    for outcome in "".join(rest).split():
        options = {"count": 1, "ackmode": ACK_MODES.get(outcome, "reject_requeue_false"), "encoding": "auto"}
        gets.append(f"{api} {join(['POST', f'queues/{space}/{target}/get', compact_json(options)])}")
    return " && ".join(gets)


def _look(api: str, space: str, path: Sequence[str]) -> str:
    match path:
        case "vhost", field, *_:
            return f"{api} GET vhosts/{space} | {part_at([field])}"
        case part, *_ if part in LISTS:
            return f"{api} GET {LISTS[part].format(space)} | jq -cS sort"
        case _, queue, "messages", *_:
            return f"sleep {STATISTICS_S}; {api} GET {quote(f'queues/{space}/{queue}')} | jq .messages"
    return f"{api} GET definitions/{space} | jq -cS '.exchanges, .bindings, .policies, .queues | sort[]'"
