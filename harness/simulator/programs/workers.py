"""The fault `worker` in the simulator: a child process of a program is killed in the middle of its work."""

from __future__ import annotations

import random
from typing import Final

from stormcellar.harness.cluster.workers import WorkerFaults
from stormcellar.harness.core.world.world import MS, World
from stormcellar.harness.simulator.programs.host import ProgramHost
from stormcellar.harness.simulator.programs.member import Member
from stormcellar.harness.simulator.programs.process import Process

LINES_EXPONENT: Final = 14
"""The most lines of Python until the worker is killed, as a power of 2."""
WAIT_MAX_MS: Final = 100
"""A worker that waits, and so runs no lines, is killed after a random time of up to this."""


class SimulatedWorkers(WorkerFaults):
    world: World
    _hosts: dict[str, ProgramHost]

    def _members(self, node: str) -> dict[int, tuple[Process, Member]]:
        programs = [each for each in self._hosts[node].processes.values() if isinstance(each, Process)]
        return {worker.pid: (program, worker) for program in programs for worker in program.workers()}

    def _workers(self, node: str) -> list[int]:
        return sorted(self._members(node))

    async def _kill_worker(self, node: str, pid: int, seed: int) -> bool:
        program, worker = self._members(node)[pid]
        rng = random.Random(seed)
        program.doom_worker(worker, int(2 ** rng.uniform(0, LINES_EXPONENT)), 0)
        until = self.world.now + rng.randint(1, WAIT_MAX_MS) * MS
        while worker.is_running and self.world.now < until:
            await self.world.sleep(MS)
        program.kill_worker(worker)
        return worker.was_killed
