"""Stress of processors and memory: its evidence, and its implementation for nodes on this machine.

The operations of the fault agent (agent/faults/stress.py) run on hosts, and in this process for the cluster
`local`.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence
from stormcellar.harness.hosts.agent.context import Context, HostError, Operation
from stormcellar.harness.hosts.agent.faults import stress
from stormcellar.harness.hosts.agent.undo_log import UndoLog

SHARED_BYTES_MAX: Final = 1 << 30
"""The limit for all nodes together on a shared machine."""

Answers = Mapping[str, Mapping[str, Any]]
"""The responses of the fault agents, by node."""


def cpu_evidence(answers: Answers, others: list[str]) -> Evidence:
    """It took effect if every started process used processor time."""
    parts = []
    took_effect = bool(answers)
    for node, answer in answers.items():
        used = answer["cpu_ms"]
        took_effect = took_effect and len(used) == answer["processes"] and all(ms > 0 for ms in used)
        words = f"{node} {len(used)} busy processes, {sum(used):.0f} ms of processor time so far"
        if answer["slowdown"] is not None:
            words += f", work is {answer['slowdown']:.1f} times as slow"
        parts.append(words)
    return Evidence(took_effect, "; ".join(parts) + _felt(others))


def memory_evidence(answers: Answers, others: list[str]) -> Evidence:
    """It took effect if every node holds most of the wanted memory. A slower allocation shows at the
    healing."""
    parts = [
        f"{node} {_mib(answer['held_bytes'])} held of {_mib(answer['wanted_bytes'])}, available were "
        f"{_mib(answer['available_bytes'][0])}"
        for node, answer in answers.items()
    ]
    took_effect = bool(answers) and all(_mostly(answer) for answer in answers.values())
    return Evidence(took_effect, "; ".join(parts) + _felt(others))


def healing_evidence(answers: Answers) -> Evidence:
    """It took effect if all ended stress had an effect, and no process is left."""
    parts = []
    left = 0
    took_effect = True
    for node, answer in answers.items():
        for kind, ended in answer["ended"].items():
            left += ended["left"]
            if kind == "cpu":
                had = f"{ended['cpu_ms'] / 1000:.1f} s of processor time"
                took_effect = took_effect and ended["cpu_ms"] > 0
            else:
                had = f"{_mib(ended['held_bytes'])} held of {_mib(ended['wanted_bytes'])}"
                took_effect = took_effect and _mostly(ended)
            gone = f", {ended['ended_before']} processes were gone already" if ended["ended_before"] else ""
            parts.append(f"{node} {had} in {ended['lasted_s']:.1f} s{gone}")
    detail = f"processes left: {left}; ended: {'; '.join(parts) or 'none'}"
    return Evidence(took_effect and bool(parts) and not left, detail)


class OwnStress:
    """Implements `Stress` where all nodes run on this machine."""

    nodes: tuple[str, ...]
    _stress: Context | None = None

    def open_stress(self, state_dir: Path) -> None:
        """`home`: the directory for the undo log."""
        self._stress = Context(state_dir, UndoLog(state_dir / "undo.jsonl"))

    async def burn_cpu(self, nodes: tuple[str, ...]) -> Evidence:
        return cpu_evidence(await self._do(stress.stress_cpu, nodes, {}), self._others(nodes))

    async def hog_memory(self, nodes: tuple[str, ...], fraction: float) -> Evidence:
        args = {"fraction": fraction, "bytes_max": SHARED_BYTES_MAX}
        return memory_evidence(await self._do(stress.stress_memory, nodes, args), self._others(nodes))

    async def relax(self) -> Evidence:
        return healing_evidence(await self._do(stress.stress_end, self.nodes, {}))

    async def _do(self, operation: Operation, nodes: tuple[str, ...], args: dict[str, Any]) -> Answers:
        """Runs the operation once for all nodes, as they share the machine."""
        if self._stress is None or not nodes:
            return {}
        try:
            act = partial(operation, self._stress, args)
            return {"+".join(nodes): await trio.to_thread.run_sync(act)}
        except HostError as refused:
            raise ClusterError(f"{nodes[0]}: {refused}") from None

    def _others(self, nodes: tuple[str, ...]) -> list[str]:
        return [node for node in self.nodes if node not in nodes]


def _felt(others: list[str]) -> str:
    return f"; also slowed, on the same machine: {', '.join(others)}" if others else ""


def _mostly(answer: Mapping[str, Any]) -> bool:
    return bool(answer["held_bytes"] >= answer["wanted_bytes"] / 2)


def _mib(count: int) -> str:
    return f"{count / (1 << 20):,.0f} MiB"
