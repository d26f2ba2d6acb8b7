"""What a search may try on real servers.

A run takes half a minute, so a night has only some hundreds, and no fault can be left to chance. Consecutive
runs therefore take their first fault from a list in turn, and add at most two others. The lengths and the
load vary around the description's own defaults, because only those are known to suit the system.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.transactions.models import MODELS
from stormcellar.harness.core.generators.seeded import choice, fork, shuffled, uniform_int
from stormcellar.harness.core.interfaces.cluster import Cluster
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.survival import promised_changes
from stormcellar.harness.search.fuzz.space import Space
from stormcellar.harness.search.fuzz.swarm import OUTAGES, STALL
from stormcellar.harness.search.phase import Budget

MENU: Final = (
    *(f"{STALL}:restart", f"{STALL}:isolate", "partition", "kill", "pause", "power", "disk:slow", "restart"),
    *("packets:loss", "clock", "disk:full", "packets:delay", "clients", "reset", "files:flip", "strobe"),
    *("packets:rate", "slow", "drift"),
)
"""The faults from which a search chooses. `stress` is not among them, because it would strike the other
runs."""
DATA_LOSS: Final = ("wipe", "replace")
"""A majority only keeps the data of a lost node if there are three, and if no other one has damaged files."""
OTHER: Final = "other"
BEHIND: Final = "node behind"
"""One node is cut off again and again, while the others crash. Servers keep their recent log in memory, so
that node then has to catch up from their disks or from a snapshot. Random targets seldom bring this about."""
FULL_SPEED: Final = "full speed"
"""No fault and a high rate, because requests only race if they overlap, and most faults slow them down."""
LEADING: Final = (
    *(STALL, "partition", "kill", BEHIND, FULL_SPEED),
    *(STALL, OTHER, "pause", BEHIND, "partition"),
    *(OTHER, STALL, "power", BEHIND, OTHER),
)
"""The first fault of consecutive runs. `OTHER` stands for each of the remaining ones in turn."""
FAVOURED: Final = {BEHIND: ("watch", "stream"), FULL_SPEED: ("list-append", "rw-register")}
"""The workloads that most runs of these turns have, if the client supports them. A subscriber sees how its
node catches up, and transactions have the most to race for."""
BETWEEN_NODES: Final = ("partition", "packets", f"{STALL}:isolate")
AT_PRIMARY: Final = {
    "partition": "partition:isolate@primary",
    "kill": "kill:primary",
    "pause": "pause:primary",
    "wipe": "wipe:primary",
    "replace": "replace:primary",
}
COMPANIONS: Final = (0, 0, 1, 1, 2)
"""The number of further faults in a run."""
WORKLOADS: Final = ("register", "set", "set-full")
"""These work with any client that can compare and swap."""
UPDATES: Final = ("read", "cas")
"""The operations with which a workload makes up for those that a client lacks."""
NATIVE_WORKLOADS: Final = (
    *("kv", "counter", "monotonic", "queue", "unique-ids"),
    *("list-append", "rw-register", "bank", "stream", "stream-txn", "watch"),
)
"""These are only chosen if the client has their own operations. `lock` is never chosen, because a lock with a
lease does not promise to survive a pause."""
NODE_COUNTS: Final = (3, 3, 5)
INTERVAL_S: Final = 5.0
"""The usual time between two faults, unless the description has its own."""
INTERVAL_FACTORS: Final = (0.5, 1.0, 2.0)
STALL_INTERVAL_FACTORS: Final = (0.2, 0.4)
"""A stall is over at once, and only some of them meet a write at the right moment."""
BEHIND_INTERVAL_FACTORS: Final = (1.0, 1.5)
"""The others need time to elect a leader and to get ahead."""
OUTAGE_INTERVAL_S: Final = 24.0
"""With this interval a fault lasts 6 to 18 seconds, so that the system's own timeouts expire."""
OUTAGE_ONE_IN: Final = 4
TIME_LIMITS_S: Final = (15.0, 20.0, 30.0)
INTERVALS_MIN: Final = 3
RATE_FACTORS: Final = (0.25, 0.5, 1.0)
FULL_SPEED_FACTOR: Final = 5
CONCURRENCY_FACTORS: Final = (1 / 3, 1.0, 1.0)


class ServerSpace(Space):
    first_runs = 1
    usual_budget = Budget(runs=20)

    @cached_property
    def menu(self) -> list[str]:
        """The faults that the cluster has and the system promises to survive."""
        own = [fault.name for fault in self.usual.own_faults if not fault.only_if_asked]
        cluster, known = self.largest_cluster, catalog.known_faults(self.usual.own_faults)
        survived = [form for form in (*MENU, *own) if self.survives(form)]
        forms = [
            form for form in (*self.promised_changes, *survived) if known[_name(form)].supported(cluster)
        ]
        skipped = self.definition.skip_faults
        wanted = [form for form in forms if form not in skipped and _name(form) not in skipped]
        return self._for_nodes(wanted, max(self.node_counts))

    @cached_property
    def promised_changes(self) -> list[str]:
        return promised_changes(self.system, self.usual.own_faults)

    @cached_property
    def largest_cluster(self) -> Cluster:
        return catalog.cluster_for(
            replace(self.usual, nodes=self._nodes(max(self.node_counts))), self.definition
        )

    def _nodes(self, count: int) -> tuple[str, ...]:
        return self.usual.nodes[:count] if count <= len(self.usual.nodes) else node_names(count)

    def _for_nodes(self, forms: Sequence[str], count: int) -> list[str]:
        forms = [form for form in forms if count > 2 or not self._loses_data(form)]
        return [form for form in forms if count > 1 or not form.startswith(BETWEEN_NODES)]

    def _loses_data(self, form: str) -> bool:
        return form in DATA_LOSS and form in self.promised_changes

    def _are_too_much(self, forms: Sequence[str]) -> bool:
        return "files" in map(_name, forms) and any(map(self._loses_data, forms))

    @cached_property
    def node_counts(self) -> Sequence[int]:
        """On hosts that the user has provided, only the description's own sizes can be expected to fit."""
        usual = len(self.usual.nodes)
        are_provided = bool(self.usual.lab) or self.usual.cluster in ("ssh", "containers")
        if "nodes" in self.given or self.usual.cluster == "containers":
            return (usual,)
        if declared := self.search_nodes:
            return [count for count in declared if count <= usual or not are_provided] or (usual,)
        return (usual,) if "nodes" in self.fixed or are_provided else NODE_COUNTS

    @property
    def owed_faults(self) -> Sequence[str]:
        return () if "faults" in self.given else list(dict.fromkeys(map(_name, self.menu)))

    @property
    def needs_aimed_tries(self) -> bool:
        return False

    @property
    def takes_settings(self) -> bool:
        """A system with a space of its own has chosen its sizes and timeouts for virtual time."""
        return super().takes_settings and not hasattr(self.system, "search_space")

    def proposal(self, number: int, seed: int, attempt: int = 0) -> dict[str, Any]:
        usual = self.usual
        count = choice(fork(seed, "nodes"), self.node_counts)
        nodes, menu = self._nodes(count), self._for_nodes(self.menu, count)
        turn = "" if "faults" in self.given else _leading(menu, count, number, seed)
        faults = self._faults(turn, menu, nodes, seed)
        rate = usual.rate * choice(fork(seed, "rate"), RATE_FACTORS)
        concurrency = round(usual.concurrency * choice(fork(seed, "clients"), CONCURRENCY_FACTORS))
        if turn == FULL_SPEED:
            rate, concurrency = usual.rate * FULL_SPEED_FACTOR, usual.concurrency
        return {
            **self.workload_and_level(seed),
            **self._favoured_workload(turn, seed),
            **self._timing(turn, self.given.get("faults", faults), seed),
            "nodes": nodes,
            "faults": faults,
            "rate": max(1.0, rate),
            "concurrency": max(concurrency, min(usual.concurrency, 2 * count)),
        }

    def workload_and_level(self, seed: int) -> dict[str, str]:
        """The system's own defaults, which its users rely on, come more often than the others. Each part of
        its interface gets the same share of the runs, no matter how many workloads use that part."""
        workloads = choice(fork(seed, "interface"), [[self.usual.workload], *self._workloads])
        levels = [*[self.usual.level] * len(self.levels()), *self.levels()]
        return {
            "workload": choice(fork(seed, "workload"), workloads),
            "level": choice(fork(seed, "level"), levels),
        }

    def within_budget(self, plan: Plan) -> dict[str, Any]:
        return {}

    @cached_property
    def _workloads(self) -> list[list[str]]:
        """The workloads that the client supports, grouped by the operations that they use."""
        groups: dict[tuple[str, ...], list[str]] = {UPDATES: list(WORKLOADS)}
        isolation = MODELS.get(self.usual.transactions)
        for name in NATIVE_WORKLOADS:
            if name == "bank" and not (isolation and isolation.implies(MODELS["snapshot-isolation"])):
                continue
            ways = [way for way in catalog.WORKLOADS[name].ways if set(way) <= set(self.usual.operations)]
            if ways and ways[0] != UPDATES:
                groups.setdefault(ways[0], []).append(name)
        return list(groups.values())

    def _favoured_workload(self, turn: str, seed: int) -> dict[str, str]:
        favoured = [name for group in self._workloads for name in group if name in FAVOURED.get(turn, ())]
        if not favoured or choice(fork(seed, "favours"), (False, False, False, True)):
            return {}
        return {"workload": choice(fork(seed, "favoured"), favoured), "level": self.usual.level}

    def _faults(self, turn: str, menu: Sequence[str], nodes: Sequence[str], seed: int) -> tuple[str, ...]:
        """The fault whose `turn` it is comes first."""
        if turn in ("", FULL_SPEED):
            return ()
        if turn == BEHIND:
            straggler, *others = shuffled(fork(seed, "straggler"), nodes)
            return f"partition:isolate@{straggler}", f"kill:{'+'.join(sorted(others))}"
        chosen = {_name(turn): turn}
        companions = choice(fork(seed, "companions"), COMPANIONS)
        for form in shuffled(fork(seed, "order"), menu):
            if len(chosen) <= companions and not self._are_too_much([*chosen.values(), form]):
                chosen.setdefault(_name(form), form)
        return tuple([self._aimed(form, len(nodes), seed) for form in chosen.values()])

    def _aimed(self, form: str, node_count: int, seed: int) -> str:
        """Half of the faults that can do so strike the leader, if the description knows it."""
        roles = getattr(catalog.cluster_for(self.usual, self.definition), "role_names", ())
        if form in AT_PRIMARY and "primary" in roles and node_count > 1:
            return choice(fork(seed, f"target of {form}"), (form, AT_PRIMARY[form]))
        return form

    def _timing(self, turn: str, faults: Sequence[str], seed: int) -> dict[str, float]:
        usual = self.usual
        interval_s = usual.fault_interval_s if "fault_interval_s" in self.fixed else INTERVAL_S
        is_open = self.given.keys().isdisjoint({"fault_interval_s", "time_limit_s"})
        is_outage = turn != BEHIND and faults and _name(faults[0]) in OUTAGES
        if is_open and is_outage and uniform_int(fork(seed, "outage"), OUTAGE_ONE_IN) == 0:
            interval_s = max(OUTAGE_INTERVAL_S, interval_s)
            return {"fault_interval_s": interval_s, "time_limit_s": 2 * interval_s}
        if "fault_interval_s" not in self.given:
            factors: Sequence[float] = BEHIND_INTERVAL_FACTORS if turn == BEHIND else INTERVAL_FACTORS
            if faults and _name(faults[0]) == STALL:
                factors = STALL_INTERVAL_FACTORS
            interval_s = round(interval_s * choice(fork(seed, "interval"), factors), 2)
        least_s = usual.time_limit_s if "time_limit_s" in self.fixed else choice(seed, TIME_LIMITS_S)
        if turn == BEHIND:
            least_s = max(least_s, TIME_LIMITS_S[-1])
        return {"fault_interval_s": interval_s, "time_limit_s": max(least_s, INTERVALS_MIN * interval_s)}


def _leading(menu: Sequence[str], node_count: int, number: int, seed: int) -> str:
    others = [form for form in menu if _name(form) not in LEADING]
    available = {*map(_name, menu), FULL_SPEED, *([OTHER] if others else [])}
    if node_count > 2 and {"partition", "kill"} <= available:
        available.add(BEHIND)
    turns = [name for name in LEADING if name in available]
    rounds, place = divmod(number, len(turns))
    if turns[place] in (BEHIND, FULL_SPEED):
        return turns[place]
    if turns[place] == OTHER:
        return others[(rounds * turns.count(OTHER) + turns[:place].count(OTHER)) % len(others)]
    return choice(fork(seed, "form"), [form for form in menu if _name(form) == turns[place]])


def _name(form: str) -> str:
    return FaultSpec.parse(form).name
