"""The nodes that a fault strikes: by size, by name or by role (after jepsen.nemesis.combined's node specs).

A target is "one", "minority", "majority", "all", or nodes joined by "+", as in "n1+n3", or a role: "primary"
for one node that has it, "all-primary" for all of them. The states and the roles of the nodes are known only
when the fault is carried out, so a size or a role is chosen then.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import choice, fork, shuffled
from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError, NodeState, Roles, Timed

SIZES: Final[dict[str, Callable[[int], int]]] = {
    "one": lambda count: 1,
    "minority": lambda count: max(1, (count - 1) // 2),
    "majority": lambda count: count // 2 + 1,
    "all": lambda count: count,
}
"""The number of nodes in each target, given that of all nodes. A minority has at least one node."""
_ROLE: Final = re.compile(r"[a-z]+(-[a-z]+)*\Z")
_SYNONYMS: Final = (
    ("primary", "leader", "master"),
    ("replica", "follower", "secondary", "standby", "slave"),
    ("layout-leader", "steward"),
    ("voter", "council"),
)
"""Names of one role; a system has at most one of them."""
ALL_WITH: Final = "all-"
"""Before a role: all nodes that have it."""

ROLE_LIMIT_S: Final = 5.0
"""For a node to get the wanted role. The nemesis heals no other fault meanwhile."""
ASK_AGAIN_S: Final = 0.1


class Target(msgspec.Struct, frozen=True):
    """The chosen nodes, in the cluster's order, and the target that they were chosen for."""

    target: str
    nodes: list[str]


class Drawn(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The value of an injection before its nodes are chosen; `seed` draws them and all other
    parameters. A role does not stand for the `spared` nodes, even if they still claim it."""

    target: str
    seed: int
    spared: tuple[str, ...] = ()


async def select_nodes(drawn: Drawn, cluster: Cluster, states: Sequence[NodeState]) -> list[str]:
    """The nodes of a size or a role, those of a size preferably in one of these states. Raises `ClusterError`
    if no node has the role."""
    if drawn.target in SIZES:
        nodes = [node for node in cluster.nodes if node not in getattr(cluster, "embedded", ())]
        return draw_nodes(drawn.target, nodes, drawn.seed, in_state(cluster, *states))
    with_role = await _with_role(drawn.target.removeprefix(ALL_WITH), cluster, drawn.spared)
    return with_role if drawn.target.startswith(ALL_WITH) else [choice(fork(drawn.seed, "role"), with_role)]


def draw_nodes(size: str, nodes: Sequence[str], seed: int, preferred: Collection[str]) -> list[str]:
    """A target of `size`, in the order of `nodes`: the `preferred` nodes first, then others."""
    order = shuffled(fork(seed, "nodes"), nodes)
    order.sort(key=lambda node: node not in preferred)
    chosen = order[: SIZES[size](len(nodes))]
    return [node for node in nodes if node in chosen]


def in_state(cluster: Cluster, *wanted: NodeState) -> list[str]:
    states = cluster.states()
    return [node for node in cluster.nodes if states.get(node) in wanted]


async def _with_role(role: str, cluster: Cluster, spared: Sequence[str] = ()) -> list[str]:
    """The nodes that have it now, without spares, which no healing reaches. Waits up to `ROLE_LIMIT_S` for
    one, as the system may be electing a leader."""
    if not isinstance(cluster, Roles):
        raise ClusterError(f"the cluster {cluster.name} has no roles, so no node is {role}")
    name = own_name(role, cluster.role_names) or role
    candidates = [node for node in cluster.nodes if node not in spared]
    others = f" besides {', '.join(spared)}" if spared else ""
    end_s = now_s(cluster) + ROLE_LIMIT_S
    while True:
        try:
            roles = await cluster.roles()
            if chosen := [node for node in candidates if node in roles.get(name, ())]:
                return chosen
            current = "; ".join(f"{name}: {', '.join(roles[name]) or 'none'}" for name in roles) or "none"
            problem = ClusterError(f"no node{others} is {name} now; roles are {current}")
        except ClusterError as error:
            problem = error
        if not isinstance(cluster, Timed) or cluster.now_s() >= end_s:
            raise problem
        await cluster.sleep(ASK_AGAIN_S)


def now_s(cluster: Cluster) -> float:
    """The time of the cluster; 0 if it has none."""
    return cluster.now_s() if isinstance(cluster, Timed) else 0.0


def own_name(role: str, known: Sequence[str]) -> str | None:
    """The name in `known` of the role that a user calls `role`; None if there is none."""
    if role in known:
        return role
    usual = next((names for names in _SYNONYMS if role in names), ())
    return next((name for name in known if name in usual), None)


def parse_target(
    spec: str, text: str | None, default: Sequence[str], nodes: Sequence[str]
) -> tuple[str, ...]:
    """The allowed targets, given the `text` of the target in `spec` (None: `default`). Raises ValueError."""
    if text is None:
        return tuple(default)
    if text in SIZES or set(text.split("+")) <= set(nodes) or _ROLE.match(text):
        return (text,)
    raise ValueError(f"{spec}: must be {_allowed(nodes)}, or a role")


def check_roles(fault: str, roles: Iterable[str], cluster: Cluster) -> None:
    """Raises ValueError for a role that the cluster does not have."""
    known = cluster.role_names if isinstance(cluster, Roles) else ()
    for role in sorted(role for role in roles if own_name(role.removeprefix(ALL_WITH), known) is None):
        also = f", or a role: {', '.join(known)}" if known else "; there are no roles"
        raise ValueError(f"{fault}:{role}: must be {_allowed(cluster.nodes)}{also}")


def _allowed(nodes: Sequence[str]) -> str:
    return f"{', '.join(SIZES)}, or nodes joined by '+', of {', '.join(nodes)}"


def roles_of(targets: Sequence[str], nodes: Sequence[str]) -> frozenset[str]:
    """The roles among these targets."""
    return frozenset(
        target for target in targets if target not in SIZES and not set(target.split("+")) <= set(nodes)
    )


def nodes_of(op: Op) -> tuple[str, ...]:
    """The nodes that an operation names; raises ValueError if it names none."""
    return tuple(msgspec.convert(op.value, Target).nodes)
