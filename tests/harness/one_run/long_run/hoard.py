"""Sets and queues in the harness's own memory, beside an idle server. They lose data in a chosen round."""

from __future__ import annotations

import sys
from collections import defaultdict
from typing import Any

from stormcellar import Client, Database, Node

HELD: defaultdict[str, list[Any]] = defaultdict(list)
FLAW = {"in_round": 0, "of_round": 0}
"""The additions `in_round` erase the keys `of_round`."""


def round_of(key: str) -> int:
    return int(key.partition("x")[2] or 1)


class HoardClient(Client):
    def add(self, key: str, element: Any) -> None:
        HELD[key].append(element)
        if round_of(key) == FLAW["in_round"]:
            for other in list(HELD):
                if round_of(other) == FLAW["of_round"]:
                    HELD[other].clear()

    def read(self, key: str) -> list[Any]:
        return list(HELD[key])

    def enqueue(self, key: str, value: Any) -> None:
        HELD[key].append(value)

    def dequeue(self, key: str) -> Any:
        try:
            return HELD[key].pop(0)
        except IndexError:
            return None


class Hoard(Database):
    client = HoardClient
    port = 7300

    def commands(self, node: Node, nodes: Any) -> dict[str, str]:
        return {"server": f"{sys.executable} -m http.server --bind {node.listen} -d {node.home} {node.port}"}
