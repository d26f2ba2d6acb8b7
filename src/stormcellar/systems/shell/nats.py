"""Requests in the protocol of NATS, which bash can speak itself."""

import json
import shlex
from collections.abc import Sequence
from typing import Any

from stormcellar.systems import Node
from stormcellar.systems.clients.nats_copies import COPY, ORIGIN
from stormcellar.systems.commands.nats import YEAR_NS
from stormcellar.systems.shell.scripted import compact_json, part_at

FUNCTIONS = r"""needs curl jq
connect() {  # ADDRESS
  exec 3<>"/dev/tcp/${1/://}" || return
  printf 'CONNECT {"user":"%s","pass":"***","verbose":false,"headers":true,"no_responders":true}\r\n%s\r\n' \
    "${nats_user:-test}" 'SUB in.* 1' >&3
}
receive() {  # FILE: stores the next message, and sets $subject and $reply
  local line
  while IFS=$' \r' read -rt 10 -a line; do
    [[ $line = *MSG ]] || continue
    subject=${line[1]} reply=${line[3]}
    head -c "${line[-1]}" >"$1"
    return
  done <&3
  return 1
}
req() {  # ADDRESS SUBJECT [BODY [HEADER...]], like `nats request`
  local LC_ALL=C head= verb=PUB; reply=
  (($# > 3)) && verb=HPUB && printf -v head '%s\r\n' NATS/1.0 "${@:4}" ''
  connect "$1" && (printf '%s\r\n' "$verb $2 in.1 ${head:+${#head} }$((${#head} + ${#3}))" "$head$3" >&3) &&
    receive response && cat response && echo && ! grep -qE '"error":|^NATS/1.0 503' response
}
api() { req "$1" "\$JS.API.$2" "$3"; }
ask() { : >response; api "$@" || grep -qE '"err_code":(10014|10037|10059)' response; }  # it may be missing
messages() {  # ADDRESS STREAM SUBJECT
  local seq=0 found
  while found=$(ask "$1" "STREAM.MSG.GET.$2" "{\"seq\":$((seq + 1)),\"next_by_subj\":\"$3\"}") || return
    [[ ${found::300} =~ \"seq\":([0-9]+) ]] && ((BASH_REMATCH[1] > seq)); do
    seq=${BASH_REMATCH[1]}
    echo "$found"
  done | jq -c '.message | .data |= (. // "" | @base64d)'
}
back_up_and_restore() {  # ADDRESS STREAM
  local body='{"deliver_subject":"in.2"}' target
  connect "$1" && printf '%s\r\n' "PUB \$JS.API.STREAM.SNAPSHOT.$2 in.1 ${#body}" "$body" >&3 || return
  : >backup
  while receive chunk && [[ -s chunk && $(head -c 8 chunk | tr -d '\0') != NATS/1.0 ]]; do
    [[ $subject = in.1 ]] && { body=$(jq -ce 'select(.config) | {config, state}' chunk) || return; continue; }
    cat chunk >>backup
    printf 'PUB %s 0\r\n\r\n' "$reply" >&3
  done
  api "$1" "STREAM.DELETE.$2" || return
  target=$(api "$1" "STREAM.RESTORE.$2" "$body" | jq -r .deliver_subject) || return 0
  split -b 128K backup part.
  for chunk in part.* /dev/null; do
    { printf 'PUB %s in.1 %d\r\n' "$target" "$(wc -c <"$chunk")"; cat "$chunk"; printf '\r\n'; } >&3
    receive response && cat response
  done
  rm part.*
}
scale() {  # ADDRESS STREAM REPLICAS
  api "$1" "STREAM.UPDATE.$2" "$(api "$1" "STREAM.INFO.$2" | jq -c ".config + {num_replicas: $3}")"
}
is_current() { api "$1" "STREAM.INFO.$2" | jq -e '.cluster | .leader and all(.replicas[]?; .current)'; }"""
AS_IN_DUMP = """def config: .config | with_entries(select(.value));
  select(.state) | {config: config, state: ({num_subjects: 0} + .state | .first_seq |= ([., 1] | max)),
  consumers: ([.consumer_detail[]? | {(.name): {config: config, delivered: .delivered.consumer_seq,
    num_ack_pending, num_redelivered, num_pending}}] | add)}"""


def request(nats: Any, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
    host, replicas = node.address, min(len(nodes), nats.replicas_max)
    match method, *arguments:
        case ["open"]:
            return FUNCTIONS
        case ["once"]:
            log = {"name": "log", "subjects": ["log.>"], "num_replicas": replicas, "allow_direct": True}
            return "within 60 " + _api(host, "STREAM.CREATE.log", {**log, "compression": nats.compression})
        case "add", key, element:
            subject, body, header = map(
                shlex.quote, (f"log.{key}", str(element), f"Nats-Msg-Id: {key} {element}")
            )
            return f'req {host} {subject} "$(padded {body})" {header}'
        case "publish_after", key, event, after:
            headers = f"Nats-Msg-Id: {key} {event}", f"Nats-Expected-Last-Subject-Sequence: {after}"
            return shlex.join(["req", host, f"log.{key}", str(event), *headers])
        case ("read", key) | ("events", key, _):
            return f"messages {host} log {shlex.quote(f'log.{key}')} | jq -r '.data[:40]'"
        case "execute", space, command:
            return _command(host, space, command.replace("S0", space), replicas)
        case "dump", space, *path:
            stream = space + {"origin": ORIGIN, "copy": COPY}.get(path[0] if path else "", "")
            return _look(node, stream, [key for key in path[1:] if key != "swept_later"], len(nodes) > 1)
        case ["healthy"]:
            return f"curl -qsSf -m 5 http://{node.at(8222)}/healthz"
        case ["backup_and_restore"]:
            return f"for stream in $namespaces; do back_up_and_restore {host} $stream; done"
        case ["move_meta_leader"]:
            placement = {"placement": {"preferred": node.name}}
            return f"nats_user=operator {_api(host, 'META.LEADER.STEPDOWN', placement)}; sleep 1"
        case ["remove_peer"]:
            return _each_stream(
                f"api {host} STREAM.PEER.REMOVE.$stream {shlex.quote(compact_json({'peer': node.name}))} || :"
            )
        case ["await_peers"]:
            return _each_stream(f"within 30 is_current {host} $stream")
        case ["scale_down" | "scale_up"]:
            return _each_stream(f"scale {host} $stream {1 if method == 'scale_down' else replicas}")
        case ["reload"]:
            server = f"$(curl -qsSf -m 5 http://{node.at(8222)}/varz | jq -r .server_id)"
            return f'nats_user=operator req {host} "\\$SYS.REQ.SERVER.{server}.RELOAD"'
        case ["purge"]:
            return _api(host, "STREAM.PURGE.log", {"filter": "log.barrier"})
        case ["move_leader"]:
            return _api(host, "STREAM.LEADER.STEPDOWN.log", {})
    return ""


def _each_stream(command: str) -> str:
    return f"for stream in $namespaces log; do {command}; done"


def _look(node: Node, stream: str, path: Sequence[str], has_replicas: bool) -> str:
    """Only its monitoring page shows what a replica has."""
    if path and path[0] == "messages":
        return f"messages {node.address} {stream} '>' | jq -s 'INDEX(.seq)' | {part_at(path[1:])}"
    if has_replicas:
        page = f"curl -qsSf -m 10 'http://{node.at(8222)}/jsz?consumers=true&config=true'"
        details = f"""{page} | jq '.account_details[].stream_detail[]? | select(.name == "{stream}")'"""
    else:
        requests = f"ask {node.address} STREAM.INFO.{stream} && ask {node.address} CONSUMER.LIST.{stream}"
        details = f"({requests}) | jq -s '.[0] + {{consumer_detail: .[1].consumers}}'"
    return f"{details} |\n  jq {shlex.quote(AS_IN_DUMP)} | {part_at(path or ['config', 'name'])}"


def _command(host: str, stream: str, command: str, replicas: int) -> str:
    verb, _, arguments = command.partition(" ")
    target, _, rest = arguments.partition(" ")
    if verb == "PUB":
        return _publish(host, arguments)
    if verb == "BATCH":
        parts = enumerate(f"{arguments} Nats-Batch-Commit:1".split(" ; "), 1)
        return "; ".join(
            _publish(host, f"{part} Nats-Batch-Id:b Nats-Batch-Sequence:{number}") for number, part in parts
        )
    if verb == "NEXT":
        pull = _api(host, f"CONSUMER.MSG.NEXT.{target}", {"batch": 1, "expires": 20_000_000})
        answers = dict(enumerate(rest.split()))
        lines = [f"{pull}; ack{number}=$reply" for number in answers]
        lines += [
            f'[[ $ack{number} != *.* ]] || req {host} "$ack{number}" {shlex.quote(each)}'
            for number, each in answers.items()
            if each != "none"
        ]
        return "; ".join([*lines, "[[ $ack0 = *.* ]]"])
    body = json.loads(rest or "{}")
    if verb.endswith(".UPDATE"):
        info, merged = (
            _api(host, f"{verb.replace('UPDATE', 'INFO')}.{target}", {}),
            f".config + {compact_json(body)}",
        )
        if verb == "CONSUMER.UPDATE":
            verb, merged = "CONSUMER.CREATE", f'{{stream_name, action: "update", config: ({merged})}}'
        return f'{_api(host, f"{verb}.{target}", {})} "$({info} | jq -c {shlex.quote(merged)})"'
    if verb == "CONSUMER.RESET":
        return f"{_api(host, f'CONSUMER.INFO.{target}', {})} && {_api(host, f'{verb}.{target}', body)}"
    if verb == "STREAM.CREATE":
        body = {"name": target, "subjects": [f"{target}.*"], "num_replicas": replicas, **body}
    elif verb == "CONSUMER.CREATE":
        config = {"durable_name": target.partition(".")[2], "ack_wait": YEAR_NS, **body}
        body = {"stream_name": stream, "config": config, "action": "create"}
    return _api(host, f"{verb}.{target or stream}", body)


def _publish(host: str, message: str) -> str:
    subject, body, *headers = message.split()
    unit, _, count = body.partition("*")
    text = (
        f'"$(jq -rn {shlex.quote(f"{compact_json(unit)} * {int(count)} // empty")})"'
        if count
        else shlex.quote(unit)
    )
    quoted = [shlex.quote(header.replace(":", ": ", 1)) for header in headers]
    return " ".join(["req", host, shlex.quote(subject), text, *quoted])


def _api(host: str, subject: str, body: dict[str, Any]) -> str:
    return shlex.join(["api", host, subject, compact_json(body)] if body else ["api", host, subject])
