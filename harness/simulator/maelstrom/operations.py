"""The message for each operation of a workload, as in Maelstrom's doc/workloads.md."""

from __future__ import annotations

from typing import Final, NamedTuple

from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.simulator.maelstrom.messages import Body
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


class RequestKind(NamedTuple):
    """`arguments`: the fields of the request for the arguments of a call; `result`: the field of the answer
    that has its result. The answer's type is that of the request with `_ok`."""

    type: str
    arguments: tuple[str, ...] = ()
    result: str | None = None


_COUNTER: Final = {"increment": RequestKind("add", ("delta",)), "read": RequestKind("read", (), "value")}
_TRANSACTIONS: Final = {"txn": RequestKind("txn", ("txn",), "txn")}

OPERATIONS: Final[dict[str, dict[str, RequestKind]]] = {
    "lin-kv": {
        "read": RequestKind("read", ("key",), "value"),
        "write": RequestKind("write", ("key", "value")),
        "cas": RequestKind("cas", ("key", "from", "to")),
    },
    "broadcast": {
        "broadcast": RequestKind("broadcast", ("message",)),
        "read": RequestKind("read", (), "messages"),
    },
    "g-set": {"add": RequestKind("add", ("element",)), "read": RequestKind("read", (), "value")},
    "g-counter": _COUNTER,
    "pn-counter": _COUNTER,
    "unique-ids": {"generate": RequestKind("generate", (), "id")},
    "echo": {"echo": RequestKind("echo", ("echo",), "echo")},
    "txn-list-append": _TRANSACTIONS,
    "txn-rw-register": _TRANSACTIONS,
    "kafka": {
        "send": RequestKind("send", ("key", "msg"), "offset"),
        "poll": RequestKind("poll", ("offsets",), "msgs"),
        "commit_offsets": RequestKind("commit_offsets", ("offsets",)),
        "list_committed_offsets": RequestKind("list_committed_offsets", ("keys",), "offsets"),
    },
}
"""By workload and method."""

INIT: Final = RequestKind("init", ("node_id", "node_ids"))
TOPOLOGY: Final = RequestKind("topology", ("topology",))


def request(operation: RequestKind, call: Call) -> Body:
    """Keys of registers are numbers, as many programs expect. Only nodes of registers and logs get
    the key."""
    key = (int(call.key),) if call.key and "key" in operation.arguments else ()
    return {"type": operation.type, **dict(zip(operation.arguments, (*key, *call.arguments), strict=True))}
