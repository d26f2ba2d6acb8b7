"""The bundled store."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

import trio

from stormcellar.dialing import Dial
from stormcellar.dialing import dial as dial_directly
from stormcellar.harness.bundled_store.commands.backup import restore_into_empty_nodes
from stormcellar.harness.bundled_store.commands.client import StoreClient
from stormcellar.harness.bundled_store.node_config import CLUSTER, TIMING, founding_files, of_real_node
from stormcellar.harness.bundled_store.operator import ASK_S
from stormcellar.harness.bundled_store.replicas import StoreReplicas
from stormcellar.harness.bundled_store.rules import Rules
from stormcellar.harness.bundled_store.session import CONNECT_LIMIT_S, PACKAGE, StoreSession
from stormcellar.harness.bundled_store.sim.cluster import SimCluster, SimOptions
from stormcellar.harness.cluster.membership import StoreMembership
from stormcellar.harness.core.interfaces.cluster import Cluster, Lost, NotSent
from stormcellar.harness.core.interfaces.store_rules import StoreRules
from stormcellar.harness.core.interfaces.stored_data import PATIENCE_S
from stormcellar.harness.core.plan.plan import STORE_OFFERS, Plan, PlanError
from stormcellar.harness.core.world.conditions import parse_conditions
from stormcellar.harness.core.world.network import NetworkOptions
from stormcellar.harness.definitions.database.traits import Traits
from stormcellar.loopback import is_loopback
from stormcellar.store.config import Timing
from stormcellar.store.core.messages import Report, Status
from stormcellar.store.core.options import Options
from stormcellar.store.net.secret import Secret
from stormcellar.store.net.security import PLAIN, Security
from stormcellar.systems import Database, MayDiffer, Node, NodeControl, fault

if TYPE_CHECKING:
    from stormcellar.harness.search.fuzz.space import Space

RULES: Final[StoreRules] = Rules()
"""What the harness asks about the store, also when it only has the plan of a recorded run."""
NETWORKS: Final = {
    "reliable": NetworkOptions(),
    "lossy": NetworkOptions(loss_fraction=0.03, duplicate_fraction=0.1),
}


class Store(Database):
    """Its levels are the store's own, such as `quorum` or `r=2,w=2`. On loopback the nodes have no secret."""

    client, port = StoreClient, 7000
    every_node_serves = True
    has_failover = False
    levels: Mapping[str, str] = {}
    run: Mapping[str, str] = {"cluster": "sim"}
    search_settings: Mapping[str, Sequence[int]] = {
        "page_max": (0, 0, 2, 2, 3, 8),
        "page_divisor": (1, 16, 16),
        "grace_s": (2, 2, 4, TIMING.tombstone_grace_s),
        "transfer_per_second": (100, TIMING.transfer_per_second),
    }
    namespaces_per_round = 120
    may_differ: Mapping[str, MayDiffer] = {
        "*/revision": MayDiffer("a load raises all revisions", after=["backup-and-restore"], only="grow"),
        "*/expires_ms": MayDiffer("a load sends the time that is left", after=["backup-and-restore"]),
    }
    traits = Traits(
        offers=STORE_OFFERS,
        package=PACKAGE,
        authenticates=True,
        begins_anew=True,
        keeps_files=True,
        rules=RULES,
    )

    def __init__(
        self,
        commit: Literal["consensus", "two-phase"] = "consensus",
        network: Literal["reliable", "lossy"] = "reliable",
        gossip: bool = True,
        hints: bool = True,
        compare: bool = True,
        scrub: bool = True,
        page_max: int = 0,
        grace_s: int = TIMING.tombstone_grace_s,
        transfer_per_second: int = TIMING.transfer_per_second,
        page_divisor: int = 1,
    ) -> None:
        """`commit`: the way in which transactions are committed. `network`: between the nodes of cluster
        `sim`. `gossip`, `hints`, `compare` and `scrub` are background protocols, which can be switched off.

        `page_max` limits the pages and batches of those protocols in the simulator, unless it is 0. `grace_s`
        is how long a deletion is kept, and hints live for three quarters of that. A new owner fetches
        `transfer_per_second` records. `page_divisor` divides the sizes of the pages and batches, so unlike
        `page_max`, it keeps their proportions."""
        for name, value, least in [
            ("page_max", page_max, 0),
            ("page_divisor", page_divisor, 1),
            ("grace_s", grace_s, 2),
            ("transfer_per_second", transfer_per_second, 1),
        ]:
            if value < least:
                raise PlanError(f"--set: {name} is {value}; allowed: at least {least}")
        self.page_max = page_max
        self.page_divisor = page_divisor
        self.commit = commit
        self.network = network
        self.hints = hints
        self.compare = compare
        self.timing = Timing(
            probe_ms=TIMING.probe_ms * gossip,
            compare_s=TIMING.compare_s * compare,
            scrub_s=TIMING.scrub_s * scrub,
            tombstone_grace_s=grace_s,
            hint_life_s=grace_s * 3 // 4 if hints else 1,
            transfer_per_second=transfer_per_second,
        )
        self.plan = Plan()

    def adapt(self, plan: Plan) -> None:
        self.plan = plan
        if self.network != "reliable" and plan.cluster != "sim":
            raise PlanError(f"--set network={self.network} is only for --cluster sim")
        if self.page_max and plan.cluster != "sim":
            raise PlanError(f"--set page_max={self.page_max} is only for --cluster sim")
        if self.page_divisor > 1 and plan.cluster != "sim":
            raise PlanError(f"--set page_divisor={self.page_divisor} is only for --cluster sim")

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        first = [peer for peer in nodes if peer.name in self.plan.nodes]
        traces = Path("traces.jsonl") if self.plan.traces else None
        config = of_real_node(
            node, first, self.port, self.plan.replication, timing=self.timing, traces=traces
        )
        return {"node.toml": config, "secret": self.secret, **founding_files(node, first)}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        return {"store": (*node.python, "-m", PACKAGE.name, "node", "--config", f"{node.home}/node.toml")}

    async def session(self, node: Node, dial: Dial) -> StoreSession:
        limit_s = max(CONNECT_LIMIT_S, self.plan.op_timeout_s)
        address = (node.host, node.port)
        return await StoreSession.open(address, CLUSTER, self._security(node), dial, limit_s)

    def healthy(self, node: Node) -> bool:
        return trio.run(self._status, node).get("serves") is True

    def time(self, node: Node) -> float | None:
        wall_ms = trio.run(self._status, node).get("wall_ms")
        return (wall_ms + 0.5) / 1000 if isinstance(wall_ms, int) else None

    @fault(at_rest=True)
    def backup_and_restore(self, nodes: Sequence[Node], node_control: NodeControl) -> str:
        """Runs `kv dump`, wipes all nodes, and runs `kv load` on the new cluster."""
        secret = "" if self._security(nodes[0]) is PLAIN else self.secret
        return restore_into_empty_nodes(nodes, node_control, CLUSTER, secret)

    def simulated(self, spares: int) -> SimCluster:
        plan, conditions = self.plan, parse_conditions(self.plan.world)
        core = self.timing.options(
            page_max=self.page_max or Options().page_max, page_divisor=self.page_divisor
        )
        options = SimOptions.under(conditions, NETWORKS[self.network], core, spares)
        return SimCluster(plan.nodes, plan.replication, plan.seed, options)

    def replica_check(self, cluster: Cluster) -> StoreReplicas | None:
        if not isinstance(cluster, StoreMembership):
            return None
        options = cluster.core if isinstance(cluster, SimCluster) else self.timing.options()
        return StoreReplicas(cluster, options, max(PATIENCE_S, self.plan.recovery_limit_s))

    def search_space(self) -> type[Space]:
        from stormcellar.harness.bundled_store.space import StoreSpace  # only a search needs it

        return StoreSpace

    async def _status(self, node: Node) -> Mapping[str, object]:
        """Empty if the node does not answer."""
        try:
            session = await self.session(node, dial_directly)
            response = await session.request(Status(), ASK_S)
        except (NotSent, Lost):
            return {}
        await session.close()
        return response.status if isinstance(response, Report) else {}

    def _security(self, node: Node) -> Security:
        return PLAIN if is_loopback(node.host) else Secret((self.secret).encode())
