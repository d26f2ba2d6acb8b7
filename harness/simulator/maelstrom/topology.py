"""The neighbours that the nodes of a broadcast get, in the shapes of Maelstrom's `--topology`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import combinations, pairwise
from math import ceil, sqrt
from typing import Final

Links = Iterable[tuple[int, int]]


def _grid(count: int) -> Links:
    """A square, as far as possible."""
    side = ceil(sqrt(count))
    for node in range(count):
        if (node + 1) % side and node + 1 < count:
            yield node, node + 1
        if node + side < count:
            yield node, node + side


def _tree(branches: int) -> Callable[[int], Links]:
    return lambda count: (((node - 1) // branches, node) for node in range(1, count))


TOPOLOGIES: Final[dict[str, Callable[[int], Links]]] = {
    "grid": _grid,
    "line": lambda count: pairwise(range(count)),
    "tree": _tree(2),
    "tree2": _tree(2),
    "tree3": _tree(3),
    "tree4": _tree(4),
    "total": lambda count: combinations(range(count), 2),
}


def neighbours(shape: str, nodes: Sequence[str]) -> dict[str, list[str]]:
    """For each node the names of its neighbours."""
    found: dict[str, list[str]] = {node: [] for node in nodes}
    for index, peer in TOPOLOGIES[shape](len(nodes)):
        found[nodes[index]].append(nodes[peer])
        found[nodes[peer]].append(nodes[index])
    return found
