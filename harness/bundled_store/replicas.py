"""Checks after the faults that each change of the members finishes, and that each owner holds its keys.

Quorums hide a replica that has fallen behind, and reads repair it. So this check comes before the final
reads, and has each node list its own records. It works out the owners from the layout, and relies neither on
the store's hash trees nor on its claim to have converged.

The time that a repair takes depends on the data and on the machine. The check therefore waits for as long as
the store advances, and only calls it stuck after a long time without progress.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from contextlib import suppress
from math import inf
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.operations import joined
from stormcellar.harness.bundled_store.operator import Operator, ask
from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.cluster.membership import CHANGE_LIMIT_S, StoreMembership
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.stored_data import ADVANCING_MAX_S, EXAMPLES_MAX, ReplicaReport
from stormcellar.store.core.messages import Admin, Body, Locate, Located, Report, Response, Status
from stormcellar.store.core.options import Options
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.core.repair.holdings import DAMAGED, HOLDINGS

LEVELS: Final = {"linearizable": "the linearizable key", "quorum": "the key"}
"""The store's two kinds of key. All levels below `linearizable` share theirs."""
ASK_S: Final = 10.0
PAUSE_MIN_S: Final = 0.2
PAUSE_MAX_S: Final = 10.0

Statuses = Mapping[str, Mapping[str, Any]]
Digests = Mapping[str, str | None]
"""What each owner of a key holds. None stands for no value."""


class _Silent(Exception):
    """The nodes that are its arguments did not respond."""


class StoreReplicas:
    """Implements `ReplicaCheck`. `options` say which of the nodes' repairs are switched on."""

    def __init__(self, cluster: StoreMembership, options: Options, patience_s: float) -> None:
        self.is_over = False
        self.report: ReplicaReport | None = None
        self._cluster = cluster
        self._options = options
        self._patience_s = patience_s
        self._began_s = self._advanced_s = 0.0
        self._stages: set[Hashable] = set()
        self._fewest_differing = inf

    async def look(self, now_ns: int) -> None:
        cluster = self._cluster
        now_s = cluster.now_s()
        if self.report is None:
            self._began_s = self._advanced_s = now_s
            self.report = ReplicaReport(now_ns, silent=cluster.nodes)
        await Operator(cluster).rebuild_older_copy()
        try:
            found = await self._survey()
        except _Silent as silent:
            found = ReplicaReport(silent=silent.args)
        waited_s = now_s - self._began_s
        is_stuck = not found.is_settled and now_s - self._advanced_s >= self._patience_s
        self.report = replace(
            found, began_ns=self.report.began_ns, waited_s=round(waited_s, 3), is_stuck=is_stuck
        )
        self.is_over = found.is_settled or is_stuck or waited_s >= ADVANCING_MAX_S
        if not self.is_over:  # a look reads all data, so it must leave the nodes time for their repairs
            look_s = cluster.now_s() - now_s
            await cluster.sleep(min(max(PAUSE_MIN_S, waited_s / 2, look_s), PAUSE_MAX_S))

    async def _survey(self) -> ReplicaReport:
        if unfinished := await self._unfinished_change():
            return ReplicaReport(unfinished=unfinished)
        node = self._cluster.nodes[0]
        located = await self._ask(node, Locate())
        if not isinstance(located, Located):
            raise _Silent(node)
        found = await self._compare(Placement(located.layout))
        if found.differing < self._fewest_differing:
            self._fewest_differing, self._advanced_s = found.differing, self._cluster.now_s()
        return found

    async def _unfinished_change(self) -> str:
        """Describes it, or returns an empty string if exactly the first members serve one settled layout."""
        cluster = self._cluster
        statuses = await self._statuses()
        for node, status in statuses.items():
            stage = node, status.get("epoch"), status.get("transfer", {}).get("records_pulled")
            if stage not in self._stages:
                self._stages.add(stage)
                self._advanced_s = cluster.now_s()
        newest = max(statuses.values(), key=lambda status: status.get("epoch", 0))
        if "moving" in newest:
            return str(newest["moving"])
        unfinished = _absent_member(cluster.nodes, statuses, newest)
        if unfinished and cluster.spares:  # the last healing has run out of time before its next request
            with suppress(ClusterError):
                await cluster.restore(CHANGE_LIMIT_S)
        return unfinished

    async def _statuses(self) -> Statuses:
        """Those of the nodes that run."""
        cluster = self._cluster
        running = [node for node in (*cluster.nodes, *cluster.spares) if cluster.running(node)]
        if not running:
            raise _Silent(*cluster.nodes)
        return {node: await self._report_of(node, Status()) for node in running}

    async def _compare(self, placement: Placement) -> ReplicaReport:
        keys = differing = excused = 0
        examples: list[str] = []
        for level, noun in LEVELS.items():
            held = {node: await self._holdings(node, level) for node in placement.names}
            for key in sorted(set[str]().union(*held.values())):
                digests = {owner: held[owner].get(key) for owner in placement.replicas(key)[0]}
                distinct = set(digests.values())
                if distinct == {None}:  # a former owner may still have a key that was deleted since
                    continue
                keys += 1
                if len(distinct) == 1 and DAMAGED not in distinct:
                    continue
                if self._is_excused(digests):
                    excused += 1
                    continue
                differing += 1
                if len(examples) < EXAMPLES_MAX:
                    examples.append(f"for {noun} {key!r}, {_difference(digests)}")
        return ReplicaReport(keys=keys, differing=differing, excused=excused, examples=tuple(examples))

    def _is_excused(self, digests: Digests) -> bool:
        """Only the comparisons find a replica that is behind, and only the scrub finds a damaged one."""
        if DAMAGED not in digests.values():
            return not self._options.compare_nanos
        return not self._options.scrub_nanos or set(digests.values()) == {DAMAGED}

    async def _holdings(self, node: str, level: str) -> dict[str, str]:
        digests: dict[str, str] = {}
        after = ""
        while True:
            page = await self._report_of(node, Admin(HOLDINGS, {"level": level, "after": after}))
            digests |= page["digests"]
            if not (after := page["through"]):
                return digests

    async def _report_of(self, node: str, body: Body) -> Mapping[str, Any]:
        response = await self._ask(node, body)
        if not isinstance(response, Report):
            raise _Silent(node)
        return response.status

    async def _ask(self, node: str, body: Body) -> Response | None:
        """A simulated node is read without an event, so that a replay of the run has the same history."""
        if isinstance(self._cluster, SimCluster):
            return self._cluster.peek(node, body)
        return await ask(self._cluster.connect, node, body, ASK_S)


def _absent_member(members: tuple[str, ...], statuses: Statuses, newest: Mapping[str, Any]) -> str:
    """Says how the nodes fall short of serving the `newest` layout as exactly these members, if they do."""
    owners = newest.get("owners", ())
    if set(owners) != set(members):
        return f"the owners are {joined(owners) or 'unknown'} instead of {joined(members)}"
    for node in members:
        if node not in statuses:
            raise _Silent(node)
        if not statuses[node]["serves"]:
            return f"{node} does not serve, and has the standing {statuses[node]['standing']}"
        if statuses[node]["epoch"] != newest["epoch"]:
            return f"{node} has not learned the layout of epoch {newest['epoch']}"
    return ""


def _difference(digests: Digests) -> str:
    """For example, `n1 and n2 have a value, but n3 has no value`."""
    holders: dict[str | None, list[str]] = {}
    for owner in sorted(digests):
        holders.setdefault(digests[owner], []).append(owner)
    clauses: list[str] = []
    for digest in sorted(holders, key=lambda digest: digest in (None, DAMAGED)):
        value = "another value" if clauses else "a value"
        held = {None: "no value", DAMAGED: "a damaged record"}.get(digest, value)
        owners = holders[digest]
        clauses.append(f"{joined(owners)} {'has' if len(owners) == 1 else 'have'} {held}")
    return f"{clauses[0]}, but {joined(clauses[1:])}"
