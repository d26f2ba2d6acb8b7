"""The order of clusters, if there is one: chains are joined, sorted and concatenated. O(n log n).

A *cluster* is an origin together with the reads of its value. A change links its own cluster directly after
the cluster of the value that it needs, and linked clusters form *chains*. Chains cannot be formed if a needed
value has no origin, if two changes need the same value, or if changes form a cycle. In those cases, the
history is not linearizable.

*Lemma 2.* *An order is legal exactly if it is a sequence of whole chains that begins with the initial one, in
which each chain follows its links and each origin precedes its reads.*

*Proof.* The register has a value exactly from the origin of that value until the next write or change.

For a set `X` of calls, let `f(X)` be its first end and `s(X)` its last start. Real time allows `X` to come
before `Y` unless `f(Y) < s(X)`.

*Theorem 1.* *There is a linearization exactly if all of the following hold:*

1. *The chains can be formed.*
2. *No read of a cluster ended before its origin started.*
3. *If cluster `X` precedes cluster `Y` in a chain, then `f(Y) < s(X)` is false.*
4. *No two chains `C` and `D` cross, which would mean that both `f(C) < s(D)` and `f(D) < s(C)`.*

*Proof.* The conditions are necessary by lemma 2. To see that they are sufficient, sort the chains by
`low(C) = min(f(C), s(C))`. There are no ties, because all positions in a history are distinct. Let `C` come
before `D` in this order, and suppose that `f(D) < s(C)`. Then `s(D) < f(C)`, because the two do not cross. If
`low(C) = f(C)`, then `low(D) <= s(D) < low(C)`, and otherwise `low(D) <= f(D) < low(C)`. Both contradict the
order.

So the algorithm needs one sort, and one pass that keeps track of the last start so far.
"""

from __future__ import annotations

from operator import lt
from typing import NamedTuple

from stormcellar.checkers.linear.fast_paths.unique_clusters import NO_CLUSTER, Clusters
from stormcellar.checkers.linear.problem import Call


class Chains(NamedTuple):
    """By cluster: `next_of`, the one that must follow directly, if any; `first_end` and `last_start`, for the
    head of a chain those of the whole chain."""

    next_of: dict[int, int]
    first_end: list[int]
    last_start: list[int]


def chains_of(clusters: Clusters) -> Chains | None:
    """None if a chain contradicts itself, or a value has no origin or two changes."""
    next_of = {before: cluster for cluster, before in clusters.before.items()}
    if clusters.thin_air_reads or NO_CLUSTER in next_of or len(next_of) < len(clusters.before):
        return None
    first_end, last_start = clusters.first_end, clusters.last_start
    if any(map(lt, first_end, clusters.begun)):
        return None
    if next_of:
        first_end, last_start = first_end.copy(), last_start.copy()
        if not _join(clusters.heads, next_of, first_end, last_start):
            return None
    return Chains(next_of, first_end, last_start)


def _join(heads: list[int], next_of: dict[int, int], first_end: list[int], last_start: list[int]) -> bool:
    """Extends the bounds of each head to its whole chain; False if a chain contradicts itself."""
    joined = 0
    for head in heads:
        cluster = next_of.get(head)
        while cluster is not None:
            if first_end[cluster] < last_start[head]:
                return False
            first_end[head] = min(first_end[head], first_end[cluster])
            last_start[head] = max(last_start[head], last_start[cluster])
            cluster = next_of.get(cluster)
            joined += 1
    return joined == len(next_of)


def sorted_heads(clusters: Clusters, chains: Chains) -> list[int] | None:
    """The heads of the chains in real-time order, or None if two chains cross."""
    _, first_end, last_start = chains
    low = list(map(min, first_end, last_start))
    heads = sorted(clusters.heads, key=low.__getitem__)
    latest_start = -1
    for head in heads:
        if first_end[head] < latest_start:
            return None
        if last_start[head] > latest_start:
            latest_start = last_start[head]
    return heads


def laid_end_to_end(clusters: Clusters, next_of: dict[int, int], heads: list[int]) -> list[Call]:
    """All calls: chain by chain, cluster by cluster, each origin before its reads."""
    calls, origins = clusters.calls, clusters.origins
    count = len(calls)
    read_codes = [0] * len(origins)
    codes = []
    code = 0
    for head in heads:
        cluster: int | None = head
        while cluster is not None:
            if cluster:
                codes.append(code + origins[cluster])
            read_codes[cluster] = code + count
            code += 2 * count
            cluster = next_of.get(cluster)
    codes += [read_codes[cluster] + index for index, cluster in clusters.read_of.items()]
    codes.sort()
    return [calls[code % count] for code in codes]


def in_order(clusters: Clusters) -> list[Call] | None:
    """The linearization without observations and ambiguous reads, or None."""
    chains = chains_of(clusters)
    heads = None if chains is None else sorted_heads(clusters, chains)
    return None if chains is None or heads is None else laid_end_to_end(clusters, chains.next_of, heads)
