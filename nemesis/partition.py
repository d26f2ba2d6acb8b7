"""Network partitions: between nodes, with a drawn shape for which `nemesis/grudge.py` computes the cut links;
or between clients and nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from itertools import chain, permutations
from typing import ClassVar, Final, NamedTuple

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import choice, fork, shuffled, uniform_int
from stormcellar.harness.core.interfaces.cluster import (
    ClientPartition,
    Cluster,
    Evidence,
    Grudge,
    Partition,
    Talking,
)
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec, HostNeed
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.grudge import (
    bisect,
    bridge,
    complete,
    directed,
    from_json,
    majorities_ring,
    one_way,
    split_one,
    split_third,
    to_json,
)
from stormcellar.nemesis.targets import SIZES, Drawn, Target, in_state, nodes_of, parse_target

Link = tuple[str, str]
"""(source, target)."""


class Shape(NamedTuple):
    """`draw(order, seed)`: the grudge, given the nodes in a shuffled order."""

    nodes_min: int
    draw: Callable[[Sequence[str], int], Grudge]


def _one_way(order: Sequence[str], seed: int) -> Grudge:
    deaf, heard = shuffled(seed, bisect(order))
    return one_way(deaf, heard)


def _random(order: Sequence[str], seed: int) -> Grudge:
    """At least one directed link, not all, and at least one of them open in the opposite direction."""
    pairs = [(source, target) for source in order for target in order if source != target]
    links = shuffled(fork(seed, "links"), pairs)
    cut = set(links[: 1 + uniform_int(fork(seed, "count"), len(links) - 1)])
    if all((target, source) in cut for source, target in cut):
        cut.remove(links[0])
    return directed(link for link in links if link in cut)


SHAPES: Final[dict[str, Shape]] = {
    "halves": Shape(2, lambda order, seed: complete(bisect(order))),
    "one": Shape(2, lambda order, seed: complete(split_one(order))),
    "third": Shape(4, lambda order, seed: complete(split_third(order))),
    "majorities-ring": Shape(3, lambda order, seed: majorities_ring(order)),
    "bridge": Shape(3, lambda order, seed: bridge(order)),
    "one-way": Shape(2, _one_way),
    "random": Shape(2, _random),
}


class Cut(msgspec.Struct, frozen=True):
    shape: str
    grudge: dict[str, list[str]]


ISOLATE: Final = "isolate"
DRAWS_MAX: Final = 100
"""The number of draws until a cut separates nodes that exchange messages."""


def draw_cut(shape: str, nodes: Sequence[str], seed: int) -> Cut:
    """The shape, laid over `nodes` at random."""
    order, sides = shuffled(fork(seed, "order"), nodes), fork(seed, "sides")
    if shape not in SHAPES:
        count = SIZES[shape.removeprefix(f"{ISOLATE}@")](len(nodes))
        return Cut(shape, to_json(complete((tuple(order[:count]), tuple(order[count:])))))
    return Cut(shape, to_json(SHAPES[shape].draw(order, sides)))


def draw_separating(shape: str, nodes: Sequence[str], seed: int, talking: Collection[Link]) -> Cut:
    """The first drawn cut that cuts a link in `talking`, or else the first."""
    first = draw_cut(shape, nodes, seed)
    later = (draw_cut(shape, nodes, fork(seed, f"draw {attempt}")) for attempt in range(1, DRAWS_MAX))
    return next((cut for cut in chain((first,), later) if _separates(cut, talking)), first)


def _separates(cut: Cut, talking: Collection[Link]) -> bool:
    return any((unheard, node) in talking for node, refused in cut.grudge.items() for unheard in refused)


def _talking(cluster: Cluster) -> Collection[Link]:
    """The links in use, as far as the cluster knows them; otherwise all links between running nodes."""
    links = set(permutations(in_state(cluster, "up"), 2))
    return (links.intersection(cluster.talking()) if isinstance(cluster, Talking) else links) or links


class PartitionFault(Fault):
    """The user can ask for a shape, or for `isolate@TARGET`, which cuts the nodes of a target off from all
    others. Otherwise each injection draws one of the shapes that so many nodes can form.

    On hosts, a one-way cut soon stops TCP in both directions, because its acknowledgements no longer arrive.
    On `local`, a connection that bypasses the relay is only noticed on Linux, and not for UDP or Unix
    sockets."""

    name = "partition"
    summary = "drop messages between nodes: halves, one, a third, majorities' ring, bridge, one way, any"
    kinds: ClassVar = {
        "": FaultKind("partition", Effect.PARTITIONED, tuple(SHAPES), frozenset({HostNeed.IPTABLES}))
    }
    end = "heal-partition"
    abilities = (Partition,)

    @classmethod
    def with_target(cls, spec: FaultSpec, target: str) -> FaultSpec | None:
        return spec._replace(kind=ISOLATE, target=target) if spec.kind is None else None

    def _parse(self, spec: FaultSpec) -> dict[str, tuple[str, ...]]:
        self._shapes: tuple[str, ...] = ()
        if spec.kind != ISOLATE or spec.target is None:
            self._shapes = _parse_shapes(spec, len(self._nodes))
        elif spec.choice is not None and spec.target in SIZES:
            self._shapes = (spec.choice,)
        else:
            return {"": parse_target(str(spec), spec.target, (), self._nodes)}
        return {}

    async def invoke(self, op: Op, cluster: Partition) -> Evidence:
        if op.f == self.end:
            return await cluster.heal()
        return await cluster.cut(from_json(msgspec.convert(op.value, Cut).grudge))

    def inject(self, seed: int) -> Op:
        if not self._shapes:
            return super().inject(seed)
        return nemesis_op("partition", Drawn(choice(fork(seed, "shape"), self._shapes), seed))

    def aim(self, f: str, target: Target, seed: int) -> Op:
        others = tuple([node for node in self._nodes if node not in target.nodes])
        grudge = complete((tuple(target.nodes), others))
        return nemesis_op(f, Cut(f"{ISOLATE}@{target.target}", to_json(grudge)))

    async def _choose(self, f: str, drawn: Drawn, cluster: Cluster) -> Op:
        if drawn.target not in self._shapes:
            return await super()._choose(f, drawn, cluster)
        cut = draw_separating(drawn.target, self._nodes, drawn.seed, _talking(cluster))
        return nemesis_op(f, cut)


def _parse_shapes(spec: FaultSpec, node_count: int) -> tuple[str, ...]:
    if spec.choice is not None and spec.choice not in SHAPES:
        raise ValueError(f"{spec}: the shape must be one of {', '.join(SHAPES)}")
    shapes = tuple(SHAPES) if spec.choice is None else (spec.choice,)
    possible = tuple(shape for shape in shapes if node_count >= SHAPES[shape].nodes_min)
    if not possible:
        nodes_min = min(SHAPES[shape].nodes_min for shape in shapes)
        raise ValueError(f"{spec} needs at least {nodes_min} nodes, not {node_count}")
    return possible


class ClientsFault(Fault):
    """The nodes still reach each other."""

    name = "clients"
    summary = "cut clients off from nodes, which still reach each other, and reconnect them"
    kinds: ClassVar = {
        "": FaultKind(
            "cut-clients", Effect.CLIENTS_CUT, ("one", "minority", "majority"), frozenset({HostNeed.IPTABLES})
        )
    }
    end = "heal-clients"
    abilities = (ClientPartition,)

    async def invoke(self, op: Op, cluster: ClientPartition) -> Evidence:
        if op.f == self.end:
            return await cluster.heal_clients()
        return await cluster.cut_clients(nodes_of(op))
