"""The content and the layout of a drawing of an anomaly, read from the details of a verdict, as
`explain.evidence` writes them: transactions as boxes, and the dependencies between them as arrows.

`draw_text` draws it for terminals, `draw_svg` as a picture and as a page.

Each transaction has a row, which names its client. The ends of the boxes are in the order of the events, from
left to right; distances mean nothing. Each arrow leads to the next row, and the last one of a cycle goes back
up in a column of its own, the `bus`."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

import msgspec

from stormcellar.checkers.linear.draw.picture import OperationRecord
from stormcellar.checkers.linear.draw.text import columns, shortened
from stormcellar.checkers.models import frozen
from stormcellar.checkers.operations import at_server
from stormcellar.checkers.transactions.explain import accesses, name, short
from stormcellar.escape import one_line

BOXES_MAX: Final = 8
"""Longer cycles are drawn without their middle."""
TEXT_CHARS: Final = (48, 40, 32, 26, 22, 18, 15, 12, 0)
"""The widths of the accesses that are tried, until the boxes fit. With 0 only names are in them."""
NAME_CHARS: Final = 24
FAULTS_CHARS: Final = 20
_LABELS: Final = {"process": "same client", "realtime": "ended before"}


class Box(OperationRecord, frozen=True):
    """A transaction. `transaction`: its name in the explanation."""

    transaction: str = ""


class DrawnDependency(msgspec.Struct, frozen=True):
    """A dependency, between transactions by name. `is_unseen`: no read shows it."""

    tail: str
    head: str
    label: Literal["ww", "wr", "rw", "process", "realtime"]
    key: Any = None
    value: Any = None
    later: Any = None
    is_unseen: bool = False

    @property
    def text(self) -> str:
        """`rw x 6`, with the value that `head` wrote, or that it read from `tail`; `rw x 6?` if no read shows
        that value."""
        if self.label in _LABELS:
            return _LABELS[self.label]
        value = self.value if self.label == "wr" else self.later
        return f"{self.label} {name(frozen(self.key))} {short(frozen(value))}{'?' * self.is_unseen}"


class Arrow(NamedTuple):
    """From one box to another, by number."""

    tail: int
    head: int
    text: str


class Drawing(NamedTuple):
    """`boxes`: in the order of the cycle. `texts`: for each box its accesses to the keys of its dependencies,
    or all if it has none."""

    boxes: tuple[Box, ...]
    texts: tuple[tuple[str, ...], ...]
    arrows: tuple[Arrow, ...]


def drawing_of(details: Mapping[str, Any]) -> Drawing | None:
    """None if these are not the details of an anomaly."""
    try:
        boxes = msgspec.convert(details.get("operations"), list[Box])
        cycle = msgspec.convert(details.get("cycle"), list[DrawnDependency])
    except msgspec.ValidationError:
        return None
    by_name = {box.transaction: box for box in boxes}
    names = [edge.tail for edge in cycle] or sorted(by_name, key=lambda each: (len(each), each))
    if not names or not by_name.keys() >= {*names, *(edge.head for edge in cycle)}:
        return None
    texts = {transaction: _accesses(by_name[transaction], cycle, details) for transaction in names}
    arrows = [edge.text for edge in cycle]
    left_out, half = len(names) - BOXES_MAX, BOXES_MAX // 2
    if left_out > 0:
        names[half : half + left_out] = []
        arrows[half - 1 : half + left_out] = [f"{left_out:,} more"] * bool(arrows)
    return Drawing(
        tuple(by_name[transaction] for transaction in names),
        tuple(texts[transaction] for transaction in names),
        tuple(
            Arrow(i, (i + 1) % len(names), shortened(one_line(text), NAME_CHARS))
            for i, text in enumerate(arrows)
        ),
    )


def _accesses(box: Box, cycle: Sequence[DrawnDependency], details: Mapping[str, Any]) -> tuple[str, ...]:
    """An anomaly without a cycle may have a `key`, and `differ_at`, the position at which lists differ."""
    keys = {name(frozen(edge.key)) for edge in cycle if box.transaction in (edge.tail, edge.head)}
    keys = keys or {str(details.get("key"))}
    found = accesses(box.value)
    shown = [access for access in found if name(access.key) in keys] or found
    return tuple(one_line(access.text(details.get("differ_at"))) for access in shown)


# Layout -------------------------------------------------------------------------------------------------


class Span(NamedTuple):
    """The first and last column of a box."""

    left: int
    right: int


class Port(NamedTuple):
    """The columns where an arrow leaves its box and arrives at the next one."""

    leaves: int
    arrives: int


class Layout(NamedTuple):
    """Columns are those of a monospaced font. `lines`: the text in each box. `ports`: those of all arrows but
    the last one."""

    lines: Sequence[Sequence[str]]
    spans: Sequence[Span]
    ports: Sequence[Port]
    bus: int


def lay_out(drawing: Drawing, width: int, least: int = 0) -> Layout:
    """The layout with the widest texts that fits in `width` columns, or else the narrowest one. `least`: the
    width of a box."""
    for chars in TEXT_CHARS:
        found = _laid_out(drawing, chars, least)
        if found.bus < width:
            break
    return found


def client_of(box: Box) -> list[str]:
    """The client, the node that it asked, and the node's faults at that time."""
    client = shortened(one_line(f"process {box.process}"), NAME_CHARS)
    where = at_server(box.via or box.node, box.roams).strip()
    node = [shortened(one_line(where), NAME_CHARS)] if where else []
    return [client, *node, *textwrap.wrap(one_line(box.situation), FAULTS_CHARS)[:3]]


def _laid_out(drawing: Drawing, chars: int, least: int) -> Layout:
    lines = [_wrapped(text, chars) or [""] for text in drawing.texts]
    spans = _spans(drawing.boxes, lines, least)
    ports = [_port(spans[arrow.tail], spans[arrow.head]) for arrow in drawing.arrows[:-1]]
    needed = [max(span.right for span in spans) + 3]
    if ports:
        arrivals = [*ports, Port(0, ports[-1].arrives)]
        needed += [
            max(port) + 3 + columns(arrow.text) for arrow, port in zip(drawing.arrows, arrivals, strict=True)
        ]
    return Layout(lines, spans, ports, max(needed))


def _wrapped(texts: Sequence[str], chars: int) -> list[str]:
    """All accesses on one line if they fit there, else each on its own."""
    joined = ", ".join(texts)
    if columns(joined) <= chars:
        return [joined]
    return [line for text in texts for line in textwrap.wrap(text, chars)] if chars else []


def _spans(boxes: Sequence[Box], lines: Sequence[Sequence[str]], least: int) -> list[Span]:
    """Boxes that are wide enough for their texts, with the ends in the order of the events."""
    events = [(box.start, number, True) for number, box in enumerate(boxes)]
    events += [(box.last, number, False) for number, box in enumerate(boxes) if box.last is not None]
    widths = [
        max(least, len(box.transaction) + 5, *(columns(line) + 4 for line in own))
        for box, own in zip(boxes, lines, strict=True)
    ]
    left: dict[int, int] = {}
    right: dict[int, int] = {}
    column = -2
    for _, number, is_start in sorted(events):
        column += 2
        if is_start:
            left[number] = column
        else:
            column = right[number] = max(column, left[number] + widths[number] - 1)
    end = max([column, *(at + widths[number] - 1 for number, at in left.items())])
    return [Span(left[number], right.get(number, end)) for number in range(len(boxes))]


def _port(tail: Span, head: Span) -> Port:
    """The same column twice, if both boxes share any."""
    first, last = max(tail.left, head.left) + 1, min(tail.right, head.right) - 1
    if first <= last:
        return Port((first + last) // 2, (first + last) // 2)
    if tail.right < head.right:
        return Port(tail.right - 1, head.left + 1)
    return Port(tail.left + 1, head.right - 1)
