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
    ClusterError,
    Evidence,
    Grudge,
    Partition,
    PortPartition,
    Talking,
    part_of,
)
from stormcellar.harness.core.interfaces.fault import AWAY, Effect, FaultSpec, HostNeed
from stormcellar.nemesis.amounts import Measure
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
from stormcellar.nemesis.targets import SIZES, Drawn, Target, in_state, nodes_of, parse_target, select_nodes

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


class AimedCut(Cut, frozen=True):
    """A cut whose grudge does not show which `nodes` were its target."""

    nodes: list[str]


class PortCut(Cut, frozen=True):
    """A cut that only drops the messages to and from these `ports`."""

    ports: list[int] = []


PORTS: Final = "ports"
PORT: Final = Measure("PORT", 1, 65535)
NEEDS_HOSTS: Final = "only the firewall of a host cuts single ports, so use --cluster netns, vagrant or ssh"
ISOLATE: Final = "isolate"
BRIDGE: Final = "bridge"
ONE_WAY: Final = "one-way"
OTHERS_MIN: Final = {BRIDGE: 2, ONE_WAY: 1}
"""The shapes that may have a target, each with the number of nodes that it needs besides."""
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


def aim_cut(shape: str, target: Target, nodes: Sequence[str], seed: int) -> Cut:
    """The shape, laid over the nodes of the `target`. It cuts nothing if too few other nodes are left."""
    others = [node for node in nodes if node not in target.nodes]
    name = f"{shape}@{target.target}"
    if shape == ISOLATE:
        return Cut(name, to_json(complete((tuple(target.nodes), tuple(others)))))
    if len(others) < OTHERS_MIN[shape]:
        return AimedCut(name, {}, target.nodes)
    if shape == ONE_WAY:
        return AimedCut(name, to_json(one_way(target.nodes, others)), target.nodes)
    peer = choice(fork(seed, "peer"), others)
    return AimedCut(name, to_json(complete((tuple(target.nodes), (peer,)))), target.nodes)


def _too_few_others(shape: str) -> str:
    needed = "two nodes" if OTHERS_MIN[shape] == 2 else "one node"
    return f"{shape} needs at least {needed} besides its target, so choose a smaller target or more nodes"


def _separates(cut: Cut, talking: Collection[Link]) -> bool:
    return any((unheard, node) in talking for node, refused in cut.grudge.items() for unheard in refused)


def _talking(cluster: Cluster) -> Collection[Link]:
    """The links in use, as far as the cluster knows them; otherwise all links between running nodes."""
    links = set(permutations(in_state(cluster, "up"), 2))
    return (links.intersection(cluster.talking()) if isinstance(cluster, Talking) else links) or links


class PartitionFault(Fault):
    """The user can ask for a shape, or for `isolate@TARGET`, which cuts the nodes of a target off from all
    others. With `bridge@TARGET` they lose a single peer, and with `one-way@TARGET` they hear none, but are
    still heard. `ports=PORT+PORT@TARGET` isolates them only at those ports, such as those of a coordinator.
    Otherwise each injection draws one of the shapes that so many nodes can form.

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
        self._aimed_shape = ISOLATE
        self._ports = _parse_ports(spec) if spec.kind == PORTS else []
        if self._ports:
            return {"": parse_target(str(spec), spec.target, ("one",), self._nodes)}
        if spec.kind in OTHERS_MIN and spec.target is not None and spec.amount is None:
            self._aimed_shape = spec.kind
            return {"": self._parse_aim(spec, spec.target)}
        if spec.kind != ISOLATE or spec.target is None:
            self._shapes = _parse_shapes(spec, len(self._nodes))
        elif spec.choice is not None and spec.target in SIZES:
            self._shapes = (spec.choice,)
        else:
            return {"": parse_target(str(spec), spec.target, (), self._nodes)}
        return {}

    def _parse_aim(self, spec: FaultSpec, target: str) -> tuple[str, ...]:
        """A role counts as one node, because its nodes are only known at the injection."""
        targets = parse_target(str(spec), target, (), self._nodes)
        count = SIZES[target](len(self._nodes)) if target in SIZES else len(set(target.split("+")))
        if len(self._nodes) - count < OTHERS_MIN[self._aimed_shape]:
            raise ValueError(f"{spec}: {_too_few_others(self._aimed_shape)}")
        return targets

    def adapt(self, cluster: Cluster) -> None:
        if self._ports and part_of(cluster, PortPartition) is None:
            raise ValueError(f"{self._spec} does not work here (cluster {cluster.name}): {NEEDS_HOSTS}")

    async def invoke(self, op: Op, cluster: Partition) -> Evidence:
        if op.f == self.end:
            return await cluster.heal()
        cut = msgspec.convert(op.value, PortCut)
        shape, _, target = cut.shape.partition("@")
        if shape in OTHERS_MIN and target and not cut.grudge:
            raise ClusterError(_too_few_others(shape))
        if not cut.ports:
            return await cluster.cut(from_json(cut.grudge))
        if not isinstance(cluster, PortPartition):
            raise ClusterError(NEEDS_HOSTS)
        return await cluster.cut_ports(from_json(cut.grudge), cut.ports)

    def inject(self, seed: int) -> Op:
        if not self._shapes:
            return super().inject(seed)
        return nemesis_op("partition", Drawn(choice(fork(seed, "shape"), self._shapes), seed))

    def aim(self, f: str, target: Target, seed: int) -> Op:
        if target.target == AWAY:
            return nemesis_op(f, aim_cut(ISOLATE, target, self._nodes, seed))
        cut = aim_cut(self._aimed_shape, target, self._nodes, seed)
        if self._ports:
            cut = PortCut(f"{PORTS}@{target.target}", cut.grudge, self._ports)
        return nemesis_op(f, cut)

    async def _choose(self, f: str, drawn: Drawn, cluster: Cluster) -> Op:
        if self._aimed_shape == BRIDGE:
            return nemesis_op(f, await self._choose_bridge(drawn, cluster))
        if drawn.target not in self._shapes:
            return await super()._choose(f, drawn, cluster)
        cut = draw_separating(drawn.target, self._nodes, drawn.seed, _talking(cluster))
        return nemesis_op(f, cut)

    async def _choose_bridge(self, drawn: Drawn, cluster: Cluster) -> Cut:
        """Prefers a peer that exchanges messages with the target."""
        target = Target(drawn.target, await select_nodes(drawn, cluster, ("up",)))
        seeds = [fork(drawn.seed, f"draw {attempt}") for attempt in range(DRAWS_MAX)]
        cuts, talking = [aim_cut(BRIDGE, target, self._nodes, seed) for seed in seeds], _talking(cluster)
        return next((cut for cut in cuts if _separates(cut, talking)), cuts[0])


def _parse_ports(spec: FaultSpec) -> list[int]:
    ports = [PORT.read(text) for text in (spec.amount or "").split("+")]
    if None in ports:
        raise ValueError(f"{spec}: name the ports, as in partition:{PORTS}=2379+2380@primary, each {PORT}")
    return [int(port) for port in dict.fromkeys(ports) if port]


def _parse_shapes(spec: FaultSpec, node_count: int) -> tuple[str, ...]:
    if spec.kind in SHAPES and spec.target is not None and spec.amount is None:
        raise ValueError(f"{spec}: only {ISOLATE}, {BRIDGE}, {ONE_WAY} and {PORTS} take a target")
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
