"""File corruption: nodes are killed, and their agents damage the files.

The evidence comes from the damaged files; how the system coped only its own repair can show. A node with
damaged files may end by itself, at its start or later. This does not fail the run: the node is started again,
as a supervisor on a real host would do, and the evidence mentions it. If it stays down, a note says so.
"""

from __future__ import annotations

from typing import Any

from stormcellar.harness.cluster.hosts.disks import Disks
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.cluster.hosts.processes import Processes
from stormcellar.harness.core.generators.seeded import fork
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence


class FileDamage:
    """Implements `Files`. Nodes whose files have been damaged during the run are `Deaths.excused`."""

    def __init__(self, hosts: HostedNodes, processes: Processes, disks: Disks) -> None:
        self._hosts = hosts
        self._processes = processes
        self._disks = disks
        self._deaths = processes.deaths

    def notes(self) -> list[str]:
        stayed = [why for node, why in self._deaths.items() if node in self._deaths.excused]
        return [f"{why}. It stayed down, as its files had been damaged" for why in stayed]

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        """A damaged node that ends at once is started again; the second time, if the system allows it,
        without its data."""
        damaged = self._deaths.excused.intersection(nodes)
        ended = self._forget_deaths(damaged)
        emptied: list[str] = []
        while True:
            failure = None
            try:
                started = await self._processes.start(nodes)
            except ClusterError as error:
                failure = error
            for node in damaged:
                await self._processes.look(node)
            self._processes.ports.require_own()
            failed = self._forget_deaths(damaged)
            is_last = emptied or (ended.keys() & failed and not self._hosts.system.begins_anew)
            if is_last or not failed:
                if failure is not None:
                    self._deaths.update(failed)
                    if not failed or self._hosts.system.begins_anew:
                        raise failure
                    kept = (
                        f"its data is not deleted, as a node of {self._hosts.system.name} may not forget it"
                    )
                    raise ClusterError(f"{failure}; {kept}")
                parts = [started.detail, *(ended | failed).values()]
                parts += [f"{node} started with no data" for node in emptied]
                return Evidence(started.took_effect, "; ".join(parts))
            emptied = sorted(ended.keys() & failed)
            ended |= failed
            await self._hosts.each(
                "wipe", {node: {"node": node, "directory": self._hosts.data(node)} for node in emptied}
            )

    async def flip(self, nodes: tuple[str, ...], files: str, bits: int, seed: int) -> Evidence:
        answers = await self._damage("files-flip", nodes, seed, files=files, bits=bits)
        parts = []
        for node, answer in answers.items():
            struck = [f"{name} ({was} is {now})" for name, (was, now) in answer["struck"].items()]
            more = f" and {len(struck) - 3} more" if len(struck) > 3 else ""
            names = ", ".join(struck[:3]) + more or "no file"
            parts.append(f"{node} {answer['bits']} of {answer['of_bytes'] * 8:,} bits in {names}")
        return _evidence("bits flipped", parts, [answer["bits"] > 0 for answer in answers.values()])

    async def truncate(self, nodes: tuple[str, ...], files: str, bytes_lost: int) -> Evidence:
        answers = await self._damage("files-truncate", nodes, 0, files=files, bytes=bytes_lost)
        parts = [
            f"{node} {answer['size'][0] - answer['size'][1]:,} of {answer['size'][0]:,} bytes of "
            f"{answer['file']}, {answer['not_zero']:,} not zero"
            if answer
            else f"{node} nothing, as no file matches"
            for node, answer in answers.items()
        ]
        return _evidence("cut off", parts, [bool(answer) for answer in answers.values()])

    async def snapshot(self, nodes: tuple[str, ...]) -> Evidence:
        orders = {node: {"node": node, "data": self._hosts.data(node)} for node in self._hosts.named(nodes)}
        answers = await self._hosts.each("files-snapshot", orders)
        parts = [
            f"{node} {answer['files']} files, {answer['bytes']:,} bytes" for node, answer in answers.items()
        ]
        return Evidence(False, f"copied, nothing is damaged yet: {'; '.join(parts)}")

    async def roll_back(self, nodes: tuple[str, ...], files: str, fraction: float, seed: int) -> Evidence:
        answers = await self._damage("files-roll-back", nodes, seed, files=files, fraction=fraction)
        parts = [
            f"{node} {answer['chunks']} of {answer['changed']} changed chunks, {answer['bytes']:,} bytes"
            for node, answer in answers.items()
        ]
        return _evidence("rolled back", parts, [answer["bytes"] > 0 for answer in answers.values()])

    async def restore_files(self, nodes: tuple[str, ...]) -> Evidence:
        answers = await self._damage("files-restore", nodes, 0)
        parts = [
            f"{node} {answer['written']} files, {answer['removed']} newer ones removed"
            for node, answer in answers.items()
        ]
        changed = [answer["written"] + answer["removed"] > 0 for answer in answers.values()]
        return _evidence("restored", parts, changed)

    async def _damage(
        self, operation: str, nodes: tuple[str, ...], seed: int, **args: Any
    ) -> dict[str, Value]:
        """Kills the nodes, and damages the files of each with its own seed."""
        async with self._disks.changing:
            self._deaths.excused.update(self._hosts.named(nodes))
            await self._processes.kill(nodes)
            orders = {
                node: {"node": node, "data": self._hosts.data(node), "seed": fork(seed, node), **args}
                for node in self._hosts.named(nodes)
            }
            return await self._hosts.each(operation, orders)

    def _forget_deaths(self, damaged: set[str]) -> dict[str, str]:
        """Returns why damaged nodes ended, and no longer counts that against the run."""
        return {node: self._deaths.pop(node) for node in sorted(damaged) if node in self._deaths}


def _evidence(what: str, parts: list[str], took_effect: list[bool]) -> Evidence:
    return Evidence(bool(parts) and all(took_effect), f"{what}: {'; '.join(parts)}")
