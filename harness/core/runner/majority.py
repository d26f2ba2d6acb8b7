"""A run that ends with a majority (`--repair majority`): after the last fault only a majority of the nodes is
repaired, and has to serve without the others (as in TigerBeetle's simulator).

The majority first serves the clients as before. Then it is asked for every key, again and again until the key
is answered. At last the others are repaired, too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators.seeded import choice, fork, shuffled
from stormcellar.harness.core.interfaces.fault import Effect, RequestedFault
from stormcellar.harness.core.interfaces.store_rules import Replicas
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.levels import parse_level

SERVE_S: Final = 5.0
"""The time in which clients go on after the repair."""
ANSWER_S: Final = 20.0
"""The time limit for the answers of all keys, and for equal copies."""


def nodes_away(plan: Plan) -> tuple[str, ...]:
    """The nodes that are not repaired, drawn by the seed: as many as leave a majority of the copies of each
    key. Without that, a transaction could not end, and would lock its other keys, too. One node with a client
    is always repaired. Empty if all are."""
    if plan.repair == "all":
        return ()
    seed = fork(plan.seed, "majority")
    served = choice(fork(seed, "served"), plan.nodes[: plan.concurrency])
    others = shuffled(seed, [node for node in plan.nodes if node != served])
    copies = plan.replication if "replicas" in plan.offers else len(plan.nodes)
    return tuple(sorted(others[: (copies - 1) // 2]))


def owed_without(
    away: Sequence[str],
    plan: Plan,
    workload: Workload,
    requested: Iterable[RequestedFault],
    placement: Replicas | None,
    copies: bool = False,
    keys_of: Callable[[Op], Iterable[str]] | None = None,
) -> Callable[[Op], bool]:
    """Whether the other nodes must serve a client's operation: if they have enough replicas of its keys for
    the level, and with `copies` also to compare them. Faults may have damaged one replica of each key. Of a
    system whose replicas are not known, always. `keys_of` takes the place of the workload's `keys`."""
    if placement is None:
        return lambda op: op.process != NEMESIS
    level = parse_level(plan.level, plan.replication)
    needed = max(level.reads, level.writes)
    if copies and not level.linearizable:
        needed = plan.replication
    needed += any(Effect.COPY_LOST in fault.effects.values() for fault in requested)

    def is_owed(op: Op) -> bool:
        if op.process == NEMESIS:
            return False
        owners = [placement.replicas(key)[0] for key in (keys_of or workload.keys)(op)]
        return all(len(set(replicas).difference(away)) >= needed for replicas in owners)

    return is_owed
