"""What only a few systems have, such as the bundled store, and programs that speak Maelstrom's protocol."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol, runtime_checkable

from stormcellar.dialing import Dial
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import Cluster, Session
from stormcellar.harness.core.interfaces.store_rules import StoreRules
from stormcellar.harness.core.interfaces.stored_data import ReplicaCheck
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.definitions.database.node import Node


class Package(NamedTuple):
    """A Python package that nodes of a system run. `needs`: the distributions that it imports.
    `interpreters`: Pythons that may have it, as paths on a host. `remedy`: advice for a host on which neither
    works."""

    name: str
    needs: tuple[str, ...]
    interpreters: tuple[str, ...]
    remedy: str


class Traits(NamedTuple):
    """`offers`: see `Plan`. `operations`: what its clients can do, if that is not their methods.

    `package`: a Python package that nodes run by `Node.python`; it is sent to hosts that lack it.
    `authenticates`: nodes accept only clients and nodes that know the run's secret; otherwise hosts refuse
    everybody who has no part in the run. `begins_anew`: a node that has lost all its data may start again
    under its name. `keeps_files`: on `local`, the files of the nodes stay in the run directory.
    `functions`: the client functions of the run's workload, which take the place of the system's `Client`.
    `rules`: the answers to the questions that its `offers` raise. `notes`: sentences for the output, which
    say where the run departs from the settings that the user has given."""

    offers: Sequence[str] = ()
    operations: Sequence[str] = ()
    package: Package | None = None
    authenticates: bool = False
    begins_anew: bool = False
    keeps_files: bool = False
    functions: Mapping[str, Callable[..., Any]] | None = None
    rules: StoreRules | None = None
    notes: Sequence[str] = ()


@runtime_checkable
class Adapts(Protocol):
    def adapt(self, plan: Plan) -> None:
        """Gets the options of the run before all else."""


@runtime_checkable
class OpensSessions(Protocol):
    """Its clients run in the harness' own trio loop."""

    async def session(self, node: Node, dial: Dial) -> Session | Caller:
        """Raises `NotSent`."""


@runtime_checkable
class ChecksReplicas(Protocol):
    def replica_check(self, cluster: Cluster) -> ReplicaCheck | None:
        """The check that follows the last healing, or None if this cluster cannot have one."""


@runtime_checkable
class Simulated(Protocol):
    def simulated(self, spares: int) -> Cluster:
        """Its cluster for `sim`, with so many nodes that are no members at first."""
