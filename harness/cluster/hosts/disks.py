"""Disk faults: full disks, slow disks, and disks that lose their power.

In a run with a fault that needs it (`HostNeed.OWN_DISK`), each node's data directory is on a disk of its own,
so that it can be filled or lose its power without harm to others. A node that ends because its disk is full
does not fail the run; it is started again as soon as there is space. But if the node has filled that disk
itself, the disk was too small, which is a failure of the set-up.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from statistics import median
from typing import Any, Final

import trio

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.hosts.files import FileDamage
from stormcellar.harness.cluster.hosts.hosted_nodes import Value
from stormcellar.harness.core.interfaces.cluster import KEEP_DATA, ClusterError, Evidence, listed
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.core.runner.deaths import ProcessExit
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.database_system import HostedDatabase

DISK_BYTES: Final = Database.disk_size_mib << 20
"""The usual size of a node's own disk. The image file is sparse; some systems create large files before they
need them, such as Galera and etcd 130 MB."""
NO_SPACE: Final = re.compile(r"no space left on device|\bENOSPC\b", re.IGNORECASE)
SURVIVORS: Final = (
    "this disk has no cache, so it keeps overwrites by O_DIRECT or sync_file_range without a flush, and any "
    "sync also keeps other new or renamed files"
)
DELAY_MS: Final = 100
"""The additional duration of each sync on a slow disk."""
LATE_CHECKS: Final = 10
"""A node that is seen running so often, `WATCH_S` apart, after there is space again, and then ends, has
another reason."""


class Disks(FileDamage):
    """Implements `Disk` and `Power`, and inherits `Files`."""

    _slow: frozenset[str] = frozenset()
    _full: frozenset[str] = frozenset()

    def __init__(self) -> None:
        super().__init__()
        self._excused: dict[str, int] = {}
        """Nodes that may end because of a full disk, with the remaining checks once there is space."""
        self._ever_full: set[str] = set()
        """Nodes whose logs may speak of a full disk because of a fault."""
        self._waiting: set[str] = set()
        """Excused nodes that have ended and wait for space."""
        self._events: list[str] = []
        """A sentence for each such end and restart, until the healing reports them."""
        self._starting = trio.Lock()
        """Held while waiting nodes are started, and while the disks of stopped nodes are changed."""

    async def before_start(self, nodes: Sequence[str]) -> None:
        await super().before_start(nodes)
        if HostNeed.OWN_DISK in self.needs:
            orders = {
                node: {"node": node, "data": self._data(node), "size_bytes": self._disk_bytes}
                for node in nodes
            }
            await self.each("disk-attach", orders)

    @property
    def _disk_bytes(self) -> int:
        if isinstance(self.system, HostedDatabase):
            return self.system.database.disk_size_mib << 20
        return DISK_BYTES

    async def after_start(self) -> None:
        """A power failure during the run must not lose what the system wrote before, such as its
        configuration, which it may never sync."""
        await super().after_start()
        if HostNeed.OWN_DISK in self.needs:
            await self.broadcast("disk-sync", self.nodes)

    async def bring_up(self, nodes: Sequence[str], limit_s: float) -> None:
        for node in nodes:
            self._waiting.discard(node)
            self._excused.pop(node, None)
        self._excuse(self._full.intersection(nodes), LATE_CHECKS)
        await super().bring_up(nodes, limit_s)
        await self._slow_down([node for node in nodes if node in self._slow])

    def died(self, node: str, why: str, exit: ProcessExit | None = None) -> str:
        if node in self._excused:
            self._waiting.add(node)
            self._deaths.strike([node])
            if exit is not None and exit.is_defect:
                self._deaths.note_restart(node, exit)
            how = why.removeprefix(f"node {node}: ").partition(": ")[0]  # without its log
            self._events.append(f"{node} stopped when its disk was full ({how})")
            return why
        if not self._lacked_space(node, exit):
            return super().died(node, why, exit)
        if exit is not None and exit.is_defect:
            self._deaths.note_restart(node, exit)
        self._deaths.fail(node, f"{why}; {self._too_small(node)}")
        return self._deaths[node]

    def _lacked_space(self, node: str, exit: ProcessExit | None) -> bool:
        """A node may delete the file for which there was no space, so its last words count, too."""
        if HostNeed.OWN_DISK not in self.needs or exit is None or node in self._ever_full:
            return node in self._outgrown
        return node in self._outgrown or any(map(NO_SPACE.search, exit.lines))

    def _too_small(self, node: str) -> str:
        mib = self._disk_bytes >> 20
        size = f"{mib} MiB" if mib % 1024 else f"{mib // 1024} GiB"
        return (
            f"the disk of {size} that the harness gave {node} is full, although no fault has filled it: "
            "raise disk_size_mib in the description"
        )

    def notes(self) -> list[str]:
        return [*super().notes(), *dict.fromkeys(self._events)]

    async def look_after(self, node: str) -> None:
        """Also starts the node again if it ended late, when there was space again."""
        await super().look_after(node)
        if node in self._outgrown and node not in self._deaths:
            self._deaths.fail(node, self._too_small(node))
        if node in self._full:
            return
        if node in self._waiting:
            try:
                await self._start_waiting()
            except ClusterError as error:
                self._deaths.setdefault(node, str(error))
        elif node in self._excused and self._states[node] == "up":
            self._excuse([node], self._excused[node] - 1)

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        """Nodes with a full disk come last, each by itself, since they may fail to start."""
        down = self._to_start(nodes)
        full = [node for node in down if node in self._full]
        others = tuple([node for node in down if node not in full])
        boots = [await super().start(others)] if others or not full else []
        start = super().start
        started, errors = await at_once(full, lambda node: start((node,)), ClusterError)
        boots += started.values()
        boots += [Evidence(False, f"the disk of {node} is full, and {why}") for node, why in errors.items()]
        return Evidence(all(boot.took_effect for boot in boots), "; ".join(boot.detail for boot in boots))

    # Disk ------------------------------------------------------------------------------------------

    async def fill(self, nodes: tuple[str, ...]) -> Evidence:
        for node in self.named(nodes):
            await self._look(node)  # an earlier end has another reason
        self._full |= set(nodes)
        self._ever_full |= set(nodes)
        self._excuse(nodes, LATE_CHECKS)
        answers = await self.broadcast("disk-fill", self.named(nodes))
        parts = [
            f"{node} has {answer['free_bytes'][1]:,} bytes free of {answer['free_bytes'][0]:,}, "
            f"and a write {_outcome(answer)}"
            for node, answer in answers.items()
        ]
        no_space = all(answer["refused"] == "ENOSPC" for answer in answers.values())
        return _if_used(Evidence(bool(answers) and no_space, "; ".join(parts)), answers)

    async def slow(self, nodes: tuple[str, ...]) -> Evidence:
        """The effect, a slow sync of a daemon, is reported when the fault ends."""
        self._slow |= set(self.named(nodes))
        answers = await self._slow_down(self.named(nodes))
        parts = [f"{node} {answer['before_ms']:.1f} ms" for node, answer in answers.items()]
        idle = [node for node, answer in answers.items() if not answer["traced"]]
        detail = f"syncs of daemons take {DELAY_MS} ms longer than before: {'; '.join(parts)}"
        return Evidence(False, detail + (f"; not running: {', '.join(idle)}" if idle else ""))

    async def mend_disks(self) -> Evidence:
        self._slow = frozenset()
        answers = await self.broadcast("disk-mend", self.agents)
        self._full = frozenset()
        effects: list[bool] = []
        parts = []
        for node, answer in answers.items():
            if "free_bytes" in answer:
                effects.append(answer["was_full"] and not answer["refused"] and answer["files"] > 0)
                parts.append(
                    f"{node} has {answer['free_bytes']:,} bytes free again, and a write {_outcome(answer)}"
                )
            if took_ms := answer["took_ms"]:
                delayed = [ms for ms in took_ms if ms >= DELAY_MS]
                effects += [True] if delayed else []
                parts.append(f"{len(delayed)} syncs of {node} took {median(took_ms):.0f} ms (median)")
            elif answer["traced"]:
                parts.append(f"{node} synced nothing")
        for node in self.named(self._excused):
            await self._look(node)
        await self._start_waiting()
        parts += dict.fromkeys(self._events)
        self._events = []
        return Evidence(bool(effects) and all(effects), "; ".join(parts) or "no disk was full or slow")

    async def _start_waiting(self) -> None:
        async with self._starting:
            if waiting := self._waiting - self._full:
                self._events.append((await self.start(tuple(waiting))).detail)

    def _excuse(self, nodes: Iterable[str], checks: int) -> None:
        """If these nodes end within so many checks, a full disk is the reason."""
        for node in nodes:
            self._excused[node] = checks
            if not checks:
                del self._excused[node]

    async def _slow_down(self, nodes: Sequence[str]) -> dict[str, Value]:
        orders = {node: {"node": node, "delay_ms": DELAY_MS, "beside": self._data(node)} for node in nodes}
        return await self.each("disk-slow", orders)

    async def _damage(
        self, operation: str, nodes: tuple[str, ...], seed: int, **args: Any
    ) -> dict[str, Value]:
        async with self._starting:
            return await super()._damage(operation, nodes, seed, **args)

    # Power -----------------------------------------------------------------------------------------

    async def power_off(self, nodes: tuple[str, ...]) -> Evidence:
        """Includes nodes that do not run, as they may have left unsynced data, too."""
        async with self._starting:
            answers = await self._end("power-off", nodes)
            answers |= await self.broadcast("power-off", set(self.named(nodes)) - answers.keys())
        parts = []
        for node in self.named(nodes):
            shorter = answers[node]["shorter"]
            lost = (
                f"{sum(shorter.values()):,} bytes at the ends of {len(shorter)} files"
                if shorter
                else "nothing at the ends of files"
            )
            parts.append(f"{node} {lost}")
        failed = [
            node
            for node, answer in answers.items()
            if not (answer["kept"] and answer["lost"] and answer["ended"] == answer["struck"])
        ]
        but = f", but not on {', '.join(failed)}" if failed else ""
        detail = f"the page cache is lost and synced data is kept{but}; lost: {'; '.join(parts)}; {SURVIVORS}"
        return _if_used(Evidence(bool(answers) and not failed, detail), answers)


def _if_used(evidence: Evidence, answers: Mapping[str, Value]) -> Evidence:
    """No fault of a disk has an effect on nodes that keep no file on it."""
    if any(answer["files"] for answer in answers.values()):
        return evidence
    return Evidence(False, f"no file in the data directory of {listed(answers)}", remedy=KEEP_DATA)


def _outcome(answer: Value) -> str:
    """Of a write to the disk."""
    return f"fails with {answer['refused']}" if answer["refused"] else "succeeds"
