"""What the harness asks about the bundled store.

A plan says in `offers` which of these questions apply to its system. The store's description has the answers
among its traits, and the catalog passes them on, so the test of a service never loads the store.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, NamedTuple, Protocol, cast

if TYPE_CHECKING:
    from stormcellar.harness.cluster.membership import StoreMembership
    from stormcellar.harness.core.interfaces.calls import Call, Caller
    from stormcellar.harness.core.interfaces.cluster import Evidence, Session
    from stormcellar.harness.core.plan.plan import Plan
    from stormcellar.nemesis.base import Fault
    from stormcellar.workloads.by_name import Expected


class Replicas(Protocol):
    def replicas(self, key: str) -> tuple[tuple[str, ...], ...]:
        """The nodes that keep the key. There is a second group only while data move."""


class ValueLimits(NamedTuple):
    """The largest `--value-size` of a run, and whether it applies to more than the preloaded keys."""

    size_max: int
    pads_workload: bool


class MemberChanges(Protocol):
    """The methods of `Membership`, each with the time that it may wait."""

    async def join(self, node: str, limit_s: float) -> Evidence: ...
    async def leave(self, node: str, limit_s: float) -> Evidence: ...
    async def replace(self, node: str, by: str, limit_s: float) -> Evidence: ...
    async def wipe(self, node: str) -> Evidence: ...
    async def restore(self, limit_s: float) -> Evidence: ...


class StoreRules(Protocol):
    # For a system that offers `quorums`

    def operations_at(self, level: str) -> tuple[str, ...]:
        """The operations that clients have at this level."""

    def expected(self, plan: Plan, faults: Sequence[type[Fault]]) -> Expected:
        """What the plan's level promises under these faults."""

    def value_limits(self, plan: Plan) -> ValueLimits: ...

    # For a system that offers `replicas`

    def placement(self, plan: Plan) -> Replicas:
        """Where the keys are when the run begins."""

    def refusal(self, call: Call, plan: Plan) -> str:
        """The reason why the nodes refuse the call; empty if they accept it."""

    # For a system that offers `members`

    role_names: tuple[str, ...]

    async def roles(
        self, connect: Callable[[str], Awaitable[Session]], running: Sequence[str], all_nodes: Sequence[str]
    ) -> Mapping[str, tuple[str, ...]]:
        """The nodes by their role. Raises `ClusterError` if no running node knows the roles."""

    def operator(self, cluster: StoreMembership) -> MemberChanges: ...


def store_rules() -> StoreRules:
    """Loads the store, so only call it for a plan whose system has one of the offers above."""
    rules: StoreRules = import_module("stormcellar.systems.store").RULES
    return rules


def as_caller(session: Session | Caller) -> Caller:
    """The session, if it takes calls by name, or a translator for one that takes messages."""
    if not hasattr(session, "request"):
        return session
    # Whoever has made such a session has already loaded the store's messages.
    return cast("Caller", import_module("stormcellar.harness.bundled_store.calls").StoreCalls(session))
