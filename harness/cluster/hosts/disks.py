"""The nodes' disks: which are full or slow, and whether a full disk explains the exit of a node.

In a run with a fault that needs it (`HostNeed.OWN_DISK`), each node's data directory is on a disk of its own,
so that it can be filled or lose its power without harm to others. A node that ends because its disk is full
does not fail the run; it is started again as soon as there is space. But if the node has filled that disk
itself, the disk was too small, which is a failure of the set-up.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from statistics import median
from typing import Final

import trio

from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.core.interfaces.cluster import KEEP_DATA, Evidence, listed
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.core.runner.deaths import Deaths, ProcessExit
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

DISK_BYTES: Final = Database.disk_size_mib << 20
"""The usual size of a node's own disk. The image file is sparse; some systems create large files before they
need them, such as Galera and etcd 130 MB."""
NO_SPACE: Final = re.compile(r"no space left on device|\bENOSPC\b", re.IGNORECASE)
DELAY_MS: Final = 100
"""The additional duration of each sync on a slow disk, unless the fault has an amount."""
LATE_CHECKS: Final = 10
"""A node that is seen running so often, `WATCH_S` apart, after there is space again, and then ends, has
another reason."""


class Disks:
    """It neither starts nor kills a node, which is the job of `DiskFaults`."""

    def __init__(self, hosts: HostedNodes, deaths: Deaths) -> None:
        self._hosts = hosts
        self._deaths = deaths
        self._delays_ms: dict[str, int] = {}
        """Of the nodes with slow disks."""
        self._full: frozenset[str] = frozenset()
        self._outgrown: set[str] = set()
        """The nodes that have filled their own disks."""
        self._excused: dict[str, int] = {}
        """Nodes that may end because of a full disk, with the remaining checks once there is space."""
        self._ever_full: set[str] = set()
        """Nodes whose logs may speak of a full disk because of a fault."""
        self._waiting: set[str] = set()
        """Excused nodes that have ended and wait for space."""
        self._events: list[str] = []
        """A sentence for each such end and restart, until the healing reports them."""
        self.changing = trio.Lock()
        """Held while waiting nodes are started, and while the disks of stopped nodes are changed."""

    async def attach(self, nodes: Sequence[str]) -> None:
        """Called before each start of these nodes' daemons. Raises `ClusterError`."""
        self._hosts.outages.silent.difference_update(nodes)
        if HostNeed.OWN_DISK in self._hosts.needs:
            orders = {
                node: {"node": node, "data": self._hosts.data(node), "size_bytes": self._disk_bytes}
                for node in nodes
            }
            await self._hosts.each("disk-attach", orders)

    @property
    def _disk_bytes(self) -> int:
        if isinstance(self._hosts.system, HostedDatabase):
            return self._hosts.system.database.disk_size_mib << 20
        return DISK_BYTES

    async def sync(self, nodes: Iterable[str]) -> None:
        """Makes sure that a power failure loses nothing that is on these disks now."""
        if HostNeed.OWN_DISK in self._hosts.needs:
            await self._hosts.broadcast("disk-sync", nodes)

    # Exits because of a full disk ------------------------------------------------------------------

    def note_start(self, nodes: Sequence[str]) -> None:
        """From now on, only a disk that is still full excuses an exit of these nodes."""
        for node in nodes:
            self._waiting.discard(node)
            self._excused.pop(node, None)
        self._excuse(self._full.intersection(nodes), LATE_CHECKS)

    def note_outgrown(self, nodes: Iterable[str]) -> None:
        self._outgrown.update(nodes)

    def note_check(self, node: str, is_up: bool) -> None:
        """Called after each regular check of a node."""
        if node in self._outgrown and node not in self._deaths:
            self._deaths.fail(node, self._too_small(node))
        if is_up and node in self._excused and node not in self._full and node not in self._waiting:
            self._excuse([node], self._excused[node] - 1)

    def note_restart(self, sentence: str) -> None:
        self._events.append(sentence)

    def is_full(self, node: str) -> bool:
        """Whether a fault has filled the node's disk."""
        return node in self._full

    def excused(self) -> list[str]:
        """The nodes that may have exited, or may still exit, because of a full disk."""
        return self._hosts.named(self._excused)

    def ready_to_start(self) -> set[str]:
        """The nodes that have exited because of a full disk, and have space again."""
        return self._waiting - self._full

    def died(self, node: str, why: str, exit: ProcessExit | None = None) -> str:
        """Called when a node has exited by itself, or did not start. Returns the reason."""
        if node in self._excused:
            self._waiting.add(node)
            self._deaths.strike([node])
            if exit is not None and exit.is_defect:
                self._deaths.note_restart(node, exit)
            how = why.removeprefix(f"node {node}: ").partition(": ")[0]  # without its log
            self._events.append(f"{node} stopped when its disk was full ({how})")
            return why
        if not self._lacked_space(node, exit):
            self._deaths.add(node, why, exit)
            return why
        if exit is not None and exit.is_defect:
            self._deaths.note_restart(node, exit)
        self._deaths.fail(node, f"{why}; {self._too_small(node)}")
        return self._deaths[node]

    def _lacked_space(self, node: str, exit: ProcessExit | None) -> bool:
        """A node may delete the file for which there was no space, so its last words count, too."""
        if HostNeed.OWN_DISK not in self._hosts.needs or exit is None or node in self._ever_full:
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
        return [*dict.fromkeys(self._events)]

    def take_events(self) -> list[str]:
        """Returns the `notes` for the evidence of a healing, and forgets them."""
        events, self._events = self.notes(), []
        return events

    def _excuse(self, nodes: Iterable[str], checks: int) -> None:
        """If these nodes end within so many checks, a full disk is the reason."""
        for node in nodes:
            self._excused[node] = checks
            if not checks:
                del self._excused[node]

    # Full and slow disks ---------------------------------------------------------------------------

    async def fill(self, nodes: tuple[str, ...]) -> Evidence:
        self._full |= set(nodes)
        self._ever_full |= set(nodes)
        self._excuse(nodes, LATE_CHECKS)
        answers = await self._hosts.broadcast("disk-fill", self._hosts.named(nodes))
        parts = [
            f"{node} has {answer['free_bytes'][1]:,} bytes free of {answer['free_bytes'][0]:,}, "
            f"and a write {_outcome(answer)}"
            for node, answer in answers.items()
        ]
        no_space = all(answer["refused"] == "ENOSPC" for answer in answers.values())
        return if_used(Evidence(bool(answers) and no_space, "; ".join(parts)), answers)

    async def slow(self, nodes: tuple[str, ...], delay_ms: int | None = None) -> Evidence:
        """The effect, a slow sync of a daemon, is reported when the fault ends."""
        delay_ms = delay_ms or DELAY_MS
        self._delays_ms |= dict.fromkeys(self._hosts.named(nodes), delay_ms)
        answers = await self._slow_down(self._hosts.named(nodes))
        parts = [f"{node} {answer['before_ms']:.1f} ms" for node, answer in answers.items()]
        idle = [node for node, answer in answers.items() if not answer["traced"]]
        detail = f"syncs of daemons take {delay_ms} ms longer than before: {'; '.join(parts)}"
        return Evidence(False, detail + (f"; not running: {', '.join(idle)}" if idle else ""))

    async def keep_slow(self, nodes: Sequence[str]) -> None:
        """Called after a start, during which the tracer delays nothing."""
        await self._slow_down([node for node in nodes if node in self._delays_ms])

    async def mend(self) -> Evidence:
        """The detail is empty if no disk was full or slow."""
        delays_ms, self._delays_ms = self._delays_ms, {}
        answers = await self._hosts.broadcast("disk-mend", self._hosts.agents)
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
                delayed = [ms for ms in took_ms if ms >= delays_ms.get(node, DELAY_MS)]
                effects += [True] if delayed else []
                parts.append(f"{len(delayed)} syncs of {node} took {median(took_ms):.0f} ms (median)")
            elif held_ms := answer.get("held_ms"):
                effects.append(True)
                parts.append(f"a sync of {node} was held for {held_ms:.0f} ms, until the healing")
            elif answer["traced"]:
                parts.append(f"{node} synced nothing")
        return Evidence(bool(effects) and all(effects), "; ".join(parts))

    async def _slow_down(self, nodes: Sequence[str]) -> dict[str, Value]:
        orders = {
            node: {"node": node, "delay_ms": self._delays_ms[node], "beside": self._hosts.data(node)}
            for node in nodes
        }
        return await self._hosts.each("disk-slow", orders)


def if_used(evidence: Evidence, answers: Mapping[str, Value]) -> Evidence:
    """No fault of a disk has an effect on nodes that keep no file on it."""
    if any(answer["files"] for answer in answers.values()):
        return evidence
    return Evidence(False, f"no file in the data directory of {listed(answers)}", remedy=KEEP_DATA)


def _outcome(answer: Value) -> str:
    """Of a write to the disk."""
    return f"fails with {answer['refused']}" if answer["refused"] else "succeeds"
