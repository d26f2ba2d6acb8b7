"""Requests for ZooKeeper's own command-line client, which has no transactions."""

import re
from collections.abc import Sequence
from shlex import join, quote
from typing import Any

from stormcellar.systems import Node
from stormcellar.systems.clients.zookeeper_subtrees import FOUR_LETTER_WORDS

FUNCTIONS = r"""zk() {  # ADDRESS COMMAND...: in one session, as with zkCli.sh
  printf '%s\n' 'addauth digest test:***' "${@:2}" quit |
    timeout --foreground 60 $java -Dorg.slf4j.simpleLogger.defaultLogLevel=off -Dfile.encoding=UTF-8 \
      org.apache.zookeeper.ZooKeeperMain -server "$1" 2>&1 |
    sed -E '/^(Connecting to|Welcome to|JLine|WATCHER|WatchedEvent|$)/d'
}
four_letters() { { echo "$2" >&3; timeout 10 cat <&3; } 3<>"/dev/tcp/${1/://}"; }"""


def request(java: str, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
    match method, *arguments:
        case ["open"]:
            return f"java={quote(java)}\n{FUNCTIONS}"
        case ["once"]:
            return _zk(node, "setAcl / auth::cdrwa")
        case "execute", _, command if command in FOUR_LETTER_WORDS:
            return f"four_letters {node.address} {command}"
        case "execute", space, command if command.startswith("deleteall "):  # the node may be missing
            return f"{_zk(node, command.replace('/NS', f'/{space}'))} || :"
        case "execute", space, command if not command.startswith("multi "):
            text = command.removeprefix("briefly ").replace("/NS", f"/{space}")
            return _zk(node, re.sub(r"x\*(\d+)", lambda letters: "x" * int(letters[1]), text))
        case "dump", space, "nodes", name, _, *_:
            path = name.replace("root1", f"/{space}", 1).replace(".", "/")
            return _zk(node, f"get -s {path}", f"getAcl {path}")
        case "dump", space, "quota", *_:
            return _zk(node, f"listquota /{space}")
        case "dump", space, *_:
            return _zk(node, f"ls -R /{space}")
        case ["healthy"]:
            return f"[[ $(four_letters {node.address} srvr) = *Mode:* ]]"
    return ""


def _zk(node: Node, *commands: str) -> str:
    return join(["zk", node.address, *commands])
