"""The clause of a verdict that says where lost elements were acknowledged, and who missed them first."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from stormcellar.checkers.faults import FaultTimeline
from stormcellar.checkers.history import Op, OpPair
from stormcellar.checkers.models import Value, show
from stormcellar.checkers.operations import some


def lost_by_node(adds: Iterable[OpPair]) -> dict[str, dict[str, int]]:
    """The `details` that go with `where_lost`: `lost_by_node`, if any of these lost adds names its node."""
    counts = Counter(add.server for add in adds if add.outcome == "ok" and add.server is not None)
    return {"lost_by_node": dict(counts.most_common())} if counts else {}


def first_missing(reads: Iterable[tuple[OpPair, bool]], add: OpPair) -> OpPair | None:
    """The first read that began after `add` was acknowledged, and from which on no read shows its element.
    `reads` are those of its key by invocation, each with whether it shows the element."""
    first = None
    for read, shows in reads:
        if shows:
            first = None
        elif first is None and read.start > (add.end or add.start):
            first = read
    return first


def earliest(adds: Iterable[OpPair]) -> OpPair:
    """The one that ended first."""
    return min(adds, key=lambda add: add.end or add.start)


def where_lost(
    adds: Sequence[OpPair], read: OpPair | None, history: Iterable[Op], element: Value = None
) -> str:
    """`; n1 (primary at 8.0 s) acknowledged them; the first read to miss 5 for good was at n2 at 12.310 s`,
    as far as that is known. Only the node that lost the most comes with its fault, and only if that began
    before `read` had shown a loss. `adds` are the lost ones, and `read` is the `first_missing` of the
    `earliest`, which added `element`.

    A client may have found another server by itself. So unless the history names the node that responded, the
    clause only speaks of the clients of a node."""
    faults = FaultTimeline(history)
    if read is not None and read.end is not None:
        faults = faults.begun_before(read.end)
    acknowledged = sorted((add for add in adds if add.outcome == "ok"), key=lambda add: add.end or 0)
    clauses: list[str] = []
    for node, count in lost_by_node(adds).get("lost_by_node", {}).items():
        own = [add for add in acknowledged if add.server == node]
        typical = own[len(own) // 2]
        notes = [faults.role(node, typical), "" if clauses else faults.loss(node, typical)]
        about = ", ".join(note for note in notes if note)
        share = f"{count:,} of them" if count < len(adds) else "it" if count == 1 else "them"
        who = f"{node} ({about})" if about else node
        if all(map(_names_responder, own)):
            clauses.append(f"{who} acknowledged {share}")
        else:
            clauses.append(f"clients of {who} sent {share}")
    text = f"; {some(clauses, str)}" if clauses else ""
    if read is None or read.completion is None:
        return text
    time = read.completion.time
    when = f"at event {read.end}" if time < 0 else f"at {time / 1e9:.3f} s"
    return f"{text}; the first read to miss {show(element)} for good was {_reader(read)} {when}"


def _names_responder(operation: OpPair) -> bool:
    return operation.completion is not None and operation.completion.via is not None


def _reader(read: OpPair) -> str:
    if _names_responder(read):
        return f"at {read.server}"
    return f"by process {read.process}" if read.node is None else f"by a client of {read.node}"
