"""Registers with unique values: O(n log n), by sorting.

After Gibbons and Korach, *Testing shared memories* (SIAM J. Comput. 1997): the zones of clusters are sorted;
a cluster is a write with the reads of its value. Extensions: compare-and-set, which links clusters to chains;
optional calls; one value that may be written repeatedly, such as nil where there are deletes; and pure calls
that are legal in several states, such as a refused cas. The main theorem is in unique_order.py.

Left to the search: histories in which two values that are read were written repeatedly, or one that a cas
needs or leaves; and those in which a pure call that is legal in several states fits into none of the few
orders tried.

There are four kinds of call. A *read* is pure and needs one state. A *write* is blind. A *change*, such as a
cas, needs one state and leaves another. An *observation* is pure and legal in several states.

An imaginary first call writes the initial value. The *origins* of a value are the calls that leave it behind.
The calls that *happened* are the required ones and, transitively, the origins of the values that they need.
Each of those values must have at most one origin, or else the search has to decide. Values that nobody needs
may repeat.

*Lemma 1.* *If there is a linearization, there is one that consists of exactly the calls that happened.*

*Proof.* Every linearization contains all of these calls. Let `x` be the last call in it that is not among
them. No later call needs the value of `x`, so `x` is followed by a write or by nothing, and can be removed.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from stormcellar.checkers.linear.fast_paths.decision import Decision
from stormcellar.checkers.linear.fast_paths.unique_clusters import clusters_of
from stormcellar.checkers.linear.fast_paths.unique_conflict import (
    Conflict,
    any_conflict,
    misplaced_observation,
)
from stormcellar.checkers.linear.fast_paths.unique_observations import attach_observations, with_observations
from stormcellar.checkers.linear.fast_paths.unique_order import in_order
from stormcellar.checkers.linear.fast_paths.unique_repeated import assign_reads
from stormcellar.checkers.linear.problem import Call, by_start
from stormcellar.checkers.models import Model

_ROUNDS: Final = 8
"""How often observations that have no place are made part of a cluster."""


def unique_values(calls: Sequence[Call], model: Model) -> Decision | None:
    """A fast path for any model with calls that read (pure, need one state), write (blind, leave one), change
    (need one and leave one) or observe (pure)."""
    if any(call.start > after.start for call, after in pairwise(calls)):
        calls = sorted(calls, key=by_start)
    clusters = clusters_of(calls, model)
    if clusters is None:
        return None
    order = in_order(clusters)
    if order is None:
        return _refuted(any_conflict(clusters, model))
    conflict = misplaced_observation(clusters, model) if clusters.observations else None
    if conflict is None and clusters.ambiguous_reads:
        conflict = assign_reads(clusters, model)
        order = in_order(clusters)
    if conflict is not None:
        return _refuted(conflict)
    for _ in range(_ROUNDS):
        if order is None:
            return None
        whole, misfits = with_observations(order, clusters, model) if clusters.observations else (order, [])
        if not misfits:
            return Decision(whole)
        if not attach_observations(clusters, misfits, model):
            return None
        order = in_order(clusters)
    return None


def _refuted(conflict: Conflict) -> Decision:
    return Decision(None, conflict.core, conflict.begins_as)
