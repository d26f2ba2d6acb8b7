"""Programs that speak Maelstrom's protocol over standard input and output; see docs/how-to/maelstrom.md."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Literal

from stormcellar.harness.definitions.database.traits import Traits
from stormcellar.systems import Client, Database, Node

if TYPE_CHECKING:
    from stormcellar.harness.search.fuzz.space import Space

Isolation = Literal[
    "read-uncommitted",
    "read-committed",
    "read-atomic",
    "repeatable-read",
    "snapshot-isolation",
    "strong-session-snapshot-isolation",
    "strong-snapshot-isolation",
    "serializable",
    "strong-session-serializable",
    "strict-serializable",
]
Topology = Literal["grid", "line", "tree", "tree2", "tree3", "tree4", "total"]


class Maelstrom(Database):
    """`latency`: the delay of messages between nodes, and to services, in ms. `topology`: the neighbours that
    nodes of the workload broadcast get. `isolation`: what transactions promise.

    A killed node restarts with an empty memory, and gets `init` again, and for `broadcast` also `topology`.
    Clients wait 5 seconds for a response. A response without its result ends the run, whereas Maelstrom only
    counts that operation as failed."""

    client = Client
    every_node_serves = True
    traits = Traits(("program",), ("messages of Maelstrom",))
    run = {
        "cluster": "maelstrom",
        "workload": "lin-kv",
        "faults": "none",
        "rate": 100,
        "time-limit": 20,
        "op-timeout": 5,
    }

    def __init__(
        self, latency: float = 0, topology: Topology = "grid", isolation: Isolation = "strict-serializable"
    ) -> None:
        self.latency = latency
        self.topology = topology
        self.transactions = isolation

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """None, as `--bin` has the program."""
        return {}

    def search_space(self) -> type[Space]:
        from stormcellar.harness.search.fuzz.maelstrom import MaelstromSpace  # only a search needs it

        return MaelstromSpace
