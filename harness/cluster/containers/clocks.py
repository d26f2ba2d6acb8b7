"""Wall clocks of containers: a small library, preloaded into their programs, adds an offset to the machine's.

The library is mounted into the containers of a private copy, so the harness must start the project. It
reaches programs that ask the C library for the time, which Go programs and static ones do not. A fault counts
only if the service itself has read a wrong time. Health checks and other programs of `docker exec` do not
count.
"""

from __future__ import annotations

import mmap
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from stormcellar.harness.cluster.containers.model import Model, as_mapping
from stormcellar.harness.cluster.local.child_process import comes_true
from stormcellar.harness.core.interfaces.cluster import (
    UNREAD_CLOCK,
    ClusterError,
    Evidence,
    NodeState,
    check_nodes,
    listed,
)
from stormcellar.harness.hosts.agent.context import HostError
from stormcellar.harness.hosts.agent.faults.process_clock import (
    PAGE_BYTES,
    Line,
    build_library,
    read_line,
    write_line,
)

INSIDE: Final = "/run/stormcellar"
"""The directory of the library and of all clocks in a container."""
ASK_S: Final = 3.0
"""The time that programs get to read the clock after a change."""
UNREACHED: Final = "did not ask the C library for the time, as Go and static programs do not"
REMEDY: Final = UNREAD_CLOCK


class ClockFaults:
    """Implements `Clock`, `Strobe` and `Drift`. `states` returns the states of all nodes."""

    def __init__(self, directory: Path, states: Callable[[], Mapping[str, NodeState]]) -> None:
        self._directory = directory.absolute()
        self._states = states
        self._wrong_since_ns: dict[str, int] = {}

    def install(self, model: Model, services: Mapping[str, Collection[str]]) -> None:
        """Makes a clock for each node, and gives it to the node's `services`. Raises `ClusterError`."""
        if sys.platform != "linux":
            raise ClusterError("clock faults need Linux, as containers share the clocks' memory")
        named = [service for own in services.values() for service in own]
        if len(set(named)) < len(named):
            raise ClusterError("replicas of a service share its clock, so they cannot have clock faults")
        self._directory.mkdir()
        try:
            library = build_library(self._directory)
        except HostError as error:
            raise ClusterError(f"the clock library cannot be built: {error}") from None
        for name, own in services.items():
            (self._directory / name).write_bytes(bytes(PAGE_BYTES))
            (self._directory / f"{name}.asked").write_bytes(bytes(mmap.PAGESIZE))
            for file, mode in ((library.name, 0o755), (name, 0o644), (f"{name}.asked", 0o666), (".", 0o755)):
                (self._directory / file).chmod(mode)  # for any user of an image
            for service in [model["services"][key] for key in own]:
                service["environment"] = variables = as_mapping(service.get("environment"))
                variables["LD_PRELOAD"] = (
                    f"{INSIDE}/{library.name} {variables.get('LD_PRELOAD') or ''}".strip()
                )
                variables["STORMCELLAR_CLOCK"] = f"{INSIDE}/{name}"
                variables["STORMCELLAR_CLOCK_ASKED"] = f"{INSIDE}/{name}.asked"
                mount = {"type": "bind", "source": str(self._directory), "target": INSIDE}
                service["volumes"] = [*(service.get("volumes") or ()), mount]

    async def bump(self, offsets_ms: Mapping[str, int]) -> Evidence:
        shifts = {name: partial(Line.bumped, offset_ns=ms * 1_000_000) for name, ms in offsets_ms.items()}
        return await self._change(shifts)

    async def strobe(self, deltas_ms: Mapping[str, int], period_ms: int) -> Evidence:
        now, period_ns = _now(), period_ms * 1_000_000
        return await self._change(
            {
                name: partial(Line.strobing, delta_ns=ms * 1_000_000, period_ns=period_ns, now_ns=now)
                for name, ms in deltas_ms.items()
            }
        )

    async def drift(self, rates_ppm: Mapping[str, int]) -> Evidence:
        now = _now()
        return await self._change(
            {name: partial(Line.drifting, rate_ppm=rate, now_ns=now) for name, rate in rates_ppm.items()}
        )

    async def reset(self) -> Evidence:
        """The evidence says whether a service has read a wrong time at any point of the fault."""
        since, self._wrong_since_ns = self._wrong_since_ns, {}
        for name in since:
            write_line(self._directory / name, Line())
        reached = [name for name in since if self._asked_ns(name) >= since[name]]
        detail = f"right again: {listed(since)}"
        if since and not reached:
            return Evidence(False, f"{detail}, of which none has read a wrong time", remedy=REMEDY)
        return Evidence(bool(reached), detail)

    async def _change(self, changes: Mapping[str, Callable[[Line], Line]]) -> Evidence:
        check_nodes(changes, list(self._states()))
        since = _now()
        for name, change in changes.items():
            self._wrong_since_ns.setdefault(name, since)
            write_line(self._directory / name, change(read_line(self._directory / name)))
        running = [name for name in changes if self._states()[name] == "up"]
        await comes_true(lambda: all(self._asked_ns(name) >= since for name in running), ASK_S)
        unreached = [name for name in running if self._asked_ns(name) < since]
        reached = [name for name in running if name not in unreached]
        parts = [f"{listed(unreached)} {UNREACHED}"] * bool(unreached)
        return Evidence(bool(reached), "; ".join([*parts, f"ahead of the machine: {self._shifts(reached)}"]))

    def _shifts(self, names: Sequence[str]) -> str:
        return listed(
            [f"{name} {read_line(self._directory / name).at(_now()) / 1e6:+,.0f} ms" for name in names]
        )

    def _asked_ns(self, name: str) -> int:
        """When the service last got a wrong time, on the monotonic clock."""
        return int.from_bytes((self._directory / f"{name}.asked").read_bytes()[:8], sys.byteorder)


def _now() -> int:
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC)
