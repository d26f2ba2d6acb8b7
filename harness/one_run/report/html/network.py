"""The network as a picture: nodes on a circle with the links that a partition leaves, as an SVG element."""

from __future__ import annotations

from cmath import rect
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import combinations
from math import pi
from typing import Final

from stormcellar.checkers.linear.draw.text import columns, shortened
from stormcellar.escape import for_html, printable

NODES_MAX: Final = 10
"""The links of more nodes are not legible."""
LABEL_CHARS_MAX: Final = 26
CHAR_PX: Final = 6.5

Unheard = Mapping[str, Collection[str]]
"""For each node, the peers whose messages do not reach it."""


def network(nodes: Sequence[str], unheard: Unheard, states: Mapping[str, str], title: str, words: str) -> str:
    """Lines are links in both directions, arrows those in one. `states`: words such as `down`, by node.
    `words`: the text alternative. In place of more than `NODES_MAX` nodes it is a sentence."""
    if not 0 < len(nodes) <= NODES_MAX:
        return f'<p class="faint">No picture: the links of {len(nodes)} nodes would not be legible.</p>'
    radius = 20 + 5 * len(nodes)
    places = {node: rect(radius, 2 * pi * i / len(nodes) - pi / 2) for i, node in enumerate(nodes)}
    labels = [
        shortened(printable(f"{node} {states.get(node, '')}".rstrip()), LABEL_CHARS_MAX) for node in nodes
    ]
    side = radius + 10 + CHAR_PX * max(map(columns, labels))
    height = radius + 38 + max(place.imag for place in places.values())
    dots = [
        _dot(places[node], label, states.get(node, "")) for node, label in zip(nodes, labels, strict=True)
    ]
    return (
        f'<svg class="network" role="img" width="{2 * side:.0f}" height="{height:.0f}" '
        f'viewBox="{-side:.0f} {-radius - 20} {2 * side:.0f} {height:.0f}"><title>{for_html(title)}</title>'
        f"<desc>{for_html(words)}</desc>{''.join([*_links(places, unheard), *dots])}</svg>"
    )


def _links(places: Mapping[str, complex], unheard: Unheard) -> Iterator[str]:
    for one, other in combinations(places, 2):
        there, back = one not in unheard.get(other, ()), other not in unheard.get(one, ())
        if there and back:
            yield f'<path d="M{_at(places[one])}L{_at(places[other])}"/>'
        elif there or back:
            yield _arrow(places[one if there else other], places[other if there else one])


def _arrow(source: complex, target: complex) -> str:
    """An arrow to the rim of the target's dot."""
    way = (target - source) / abs(target - source)
    tip = target - 7 * way
    head = f"M{_at(tip - (8 + 4j) * way)}L{_at(tip)}L{_at(tip - (8 - 4j) * way)}"
    return f'<path class="arrow" d="M{_at(source)}L{_at(tip)}{head}"/>'


def _at(place: complex) -> str:
    return f"{place.real:.1f} {place.imag:.1f}"


def _dot(place: complex, label: str, state: str) -> str:
    """The dot of a node, with its label outside of the circle."""
    text = place * (1 + 11 / abs(place)) + 4j
    anchor = "middle" if abs(place.real) < 1 else "start" if place.real > 0 else "end"
    return (
        f'<g class="{state}"><circle cx="{place.real:.1f}" cy="{place.imag:.1f}" r="5"/>'
        f'<text x="{text.real:.1f}" y="{text.imag:.1f}" text-anchor="{anchor}">{for_html(label)}</text></g>'
    )
