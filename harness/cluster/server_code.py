"""The fault `delay` on real nodes, and the watch for the functions that they run.

Both use the one-shot breakpoints of the nodes' tracers. A tracer only knows addresses, so this side reads the
server's binary, chooses the places, and gives the holds their names.
"""

from __future__ import annotations

import base64
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from random import Random
from tempfile import NamedTemporaryFile
from typing import Any, Final

import trio
from msgspec.structs import replace

from stormcellar.checkers.operations import counted
from stormcellar.harness.cluster.binaries.choice import long_places, named_places, short_places
from stormcellar.harness.cluster.binaries.news import CodeNews, append_news
from stormcellar.harness.cluster.binaries.table import CodeTable, Unsupported, cache_table, cached_table
from stormcellar.harness.cluster.real_nodes import Background, RealNodes
from stormcellar.harness.cluster.step_faults import CLOSE_LIMIT_S, SERVE_POLL_S, TracedNodes
from stormcellar.harness.core.interfaces.cluster import (
    ClusterError,
    Evidence,
    ThreadHold,
    Unavailable,
    listed,
)
from stormcellar.harness.core.interfaces.delays import CodeWatch
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.hosts.agent.tracing.executables import read_code

NO_SERVER: Final = "the nodes run no 64-bit program that has a socket"
NOT_HELD: Final = "name places that this workload reaches; the code in shared libraries is never delayed"


class ServerCode:
    """Implements `DelaysThreads`. Programs are known by their fingerprints, and functions by their
    entries."""

    def __init__(self, nodes: TracedNodes, processes: RealNodes) -> None:
        self._nodes = nodes
        self._processes = processes
        self._is_delayed = False
        self._watch: CodeWatch | None = None
        self._tables: dict[str, CodeTable] = {}
        self._refused: dict[str, str] = {}
        self._variables: dict[str, dict[str, str]] = {}
        self._reached = defaultdict[str, set[int]](set)
        self._usual = defaultdict[str, set[int]](set)
        """The functions that some node has first run while no situation was being played."""
        self._marks: list[tuple[float, bool]] = []
        self._clock: trio.abc.Clock | None = None
        self._began_s = 0.0
        self._delayed: Sequence[str] = ()
        self._following = Background()

    def prepare(self, is_delayed: bool, watch: CodeWatch | None) -> None:
        self._is_delayed, self._watch = is_delayed, watch

    # The life of the cluster -----------------------------------------------------------------------

    async def before_start(self) -> None:
        """Without delays, a function only costs one stop in a whole search. With them, all functions are
        watched, to learn which ones are usual."""
        self._clock = trio.lowlevel.current_clock()
        if self._is_delayed:
            await self._tell_all("prepare_delays")
        for program, entries in self._watch.unreached.items() if self._watch else ():
            if not self._is_delayed:
                await self._tell_all("watch_functions", program=program, entries=entries)
            elif (table := cached_table(program)) is not None:
                await self._add(program, table)

    async def after_start(self) -> None:
        """Called once the nodes serve. Raises `Unavailable` if none of their programs can be delayed."""
        if not self._is_delayed:
            return
        await self._find_programs()
        if not self._tables:
            why = "; ".join(self._refused.values()) or NO_SERVER
            raise Unavailable(f"the fault delay does not work here: {why}", {HostNeed.BREAKPOINTS: why})
        for node in self._nodes.traced():
            launches = (await self._nodes.ask_tracer(node, "launches"))["launches"]
            await self._nodes.ask_tracer(node, "note_serving", launches=launches)

    def begin_history(self) -> None:
        self._began_s = self._now_s()

    def mark_moves(self, are_over: bool) -> None:
        self._marks.append((self._now_s(), are_over))

    def with_variables(self, setups: Mapping[str, ServerSetup]) -> dict[str, ServerSetup]:
        """Adds the variables that we have given a Go server, so that its reports and scripts have them."""
        return {
            node: replace(setup, environment={**self._variables.get(node, {}), **setup.environment})
            for node, setup in setups.items()
        }

    async def close(self) -> None:
        """Called before the nodes are stopped for good."""
        await self._following.stop()
        watch, self._watch = self._watch if self._nodes.traced() else None, None
        with trio.move_on_after(CLOSE_LIMIT_S), suppress(ClusterError):
            await self.end_delays()
            if watch is not None:
                await self._collect()
        if watch is not None:
            new = {
                program: table for program, table in self._tables.items() if program not in watch.unreached
            }
            append_news(watch.log, CodeNews(self._reached, new))

    # The fault -------------------------------------------------------------------------------------

    async def delay(self, nodes: Sequence[str], is_long: bool, places: Sequence[str], seed: int) -> Evidence:
        if not self._is_delayed:
            raise ClusterError("the nodes were started without breakpoints")
        await self.end_delays()
        await self._find_programs()  # an upgrade may have brought another one
        await self._collect()
        try:
            named, widened = named_places(self._tables, places)
        except ValueError as error:
            raise ClusterError(str(error)) from None
        barriers = {program: table.barriers for program, table in self._tables.items()}
        random, self._delayed = Random(seed), nodes
        for node in nodes:
            chosen = {"long" if is_long else "short": named} if places else self._choose(is_long, random)
            sites = {"short": {}, "long": {}, "barriers": barriers, **chosen}
            await self._nodes.ask_tracer(node, "delay", places=sites, seed=random.getrandbits(32))
        self._following.start(self._follow_starts)
        return Evidence(False, self._conditions(widened))

    async def end_delays(self) -> Evidence:
        await self._following.stop()
        if not self._delayed:
            return Evidence(False, "")
        count, holds = 0, []
        for node in self._delayed:
            asked_s = self._now_s() - self._began_s
            ended = await self._nodes.ask_tracer(node, "end_delays")
            count += ended["count"]
            for program, address, ago_s, held_s, is_long in ended["holds"]:
                place, file = self._tables[program].place_at(address)
                holds.append(
                    ThreadHold(node, place, file, round(asked_s - ago_s, 3), round(held_s, 3), is_long)
                )
        self._delayed = ()
        if not holds:
            return Evidence(False, "no thread has reached any of the places", remedy=NOT_HELD)
        detail = f"{counted(count, 'hold')} at {counted(len({hold.place for hold in holds}), 'place')}"
        if long := sum(hold.is_long for hold in holds):
            detail += f", {long} of them long"
        return Evidence(True, detail, holds=sorted(holds, key=lambda hold: hold.at_s))

    def _choose(self, is_long: bool, random: Random) -> dict[str, dict[str, list[int]]]:
        chosen: dict[str, dict[str, list[int]]] = {"short": {}, "long": {}}
        for program, table in self._tables.items():
            chosen["short"][program] = short_places(table, self._reached[program], random)
            if is_long:
                chosen["long"][program] = long_places(table, self._usual[program], random)
        return chosen

    def _conditions(self, widened: Sequence[str]) -> str:
        text = f"breakpoints in {listed(dict.fromkeys(table.name for table in self._tables.values()))}"
        if variables := {
            f"{name}={value}" for own in self._variables.values() for name, value in own.items()
        }:
            text += f", which runs with {' and '.join(sorted(variables))}"
        if widened:
            text += f"; this build has no place {listed(widened)}, so the whole function is delayed"
        return "; ".join([text, *self._refused.values()])

    async def _follow_starts(self) -> None:
        async with trio.open_nursery() as nursery:
            for node in self._delayed:
                nursery.start_soon(self._follow_start, node)

    async def _follow_start(self, node: str) -> None:
        """A node that has been restarted gets no short holds until it serves again."""
        while True:
            with suppress(ClusterError):
                state = await self._nodes.ask_tracer(node, "launches")
                is_starting = not state["has_served"] and self._processes.states().get(node) == "up"
                if is_starting and await self._nodes.serves_again(node):
                    await self._nodes.ask_tracer(node, "note_serving", launches=state["launches"])
            await trio.sleep(SERVE_POLL_S)

    # Programs and their functions ------------------------------------------------------------------

    async def _find_programs(self) -> None:
        for node in self._nodes.traced():
            running = await self._nodes.ask_tracer(node, "executables")
            problems = running["problems"] if not self._tables else []
            if (processor := running["processor"]) != "x86_64":
                self._refused[processor] = f"breakpoints need an x86-64 processor, and {node} has {processor}"
                continue
            self._refused |= {problem: problem for problem in problems}
            for program, facts in running["programs"].items():
                if program not in self._tables and program not in self._refused:
                    await self._examine(node, program, facts["path"])
                if program in self._tables and self._tables[program].is_go:
                    self._variables[node] = facts["variables"]

    async def _examine(self, node: str, program: str, path: str) -> None:
        name = PurePosixPath(path).name
        try:
            table = (
                cached_table(program)
                or await _read(path, name, program)
                or await self._fetch(node, name, program)
            )
        except Unsupported as error:
            self._refused[program] = f"{name} gets no breakpoints, because {error}"
        else:
            await self._add(program, table)

    async def _fetch(self, node: str, name: str, program: str) -> CodeTable:
        """Reads a program that only its host has. Raises `Unsupported`."""
        with NamedTemporaryFile(prefix="stormcellar-") as copy:
            ask = self._nodes.ask_tracer
            while piece := (await ask(node, "read_executable", program=program, offset=copy.tell()))["piece"]:
                copy.write(base64.b64decode(piece))
            copy.flush()
            if (table := await _read(copy.name, name, program)) is None:
                raise Unsupported("it has exited while we were reading its file")
        return table

    async def _add(self, program: str, table: CodeTable) -> None:
        self._tables[program] = table
        await self._tell_all(
            "watch_functions", program=program, entries=[each.address for each in table.functions]
        )

    async def _collect(self) -> None:
        for node in self._nodes.traced():
            now_s = self._now_s()
            for program, address, ago_s in (await self._nodes.ask_tracer(node, "reached_functions"))[
                "reached"
            ]:
                self._reached[program].add(address)
                if next(
                    (are_over for at_s, are_over in reversed(self._marks) if at_s <= now_s - ago_s), True
                ):
                    self._usual[program].add(address)

    async def _tell_all(self, order: str, **arguments: Any) -> None:
        for node in self._nodes.traced():
            await self._nodes.ask_tracer(node, order, **arguments)

    def _now_s(self) -> float:
        """The marks may come from another thread than the cluster's."""
        return self._clock.current_time() if self._clock else 0.0


async def _read(path: str, name: str, program: str) -> CodeTable | None:
    """Returns None unless this machine has that very program at `path`. Raises `Unsupported`."""

    def read() -> CodeTable | None:
        from stormcellar.harness.cluster.binaries.reading import read_table  # its libraries are slow to load

        with suppress(OSError):
            if (code := read_code(path)) is not None and code.fingerprint == program:
                cache_table(program, table := read_table(path, name, code))
                return table
        return None

    return await trio.to_thread.run_sync(read, abandon_on_cancel=True)
