"""Plays the same work with each checkout, and measures the CPU time of all processes.

The checkouts take turns, because the servers are recognized by their names. Their share is sampled, so it
lacks the last moments of each process that is killed, and is only right if no other such server starts.
"""

from __future__ import annotations

import shutil
import sys
import threading
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

import psutil
from msgspec.structs import replace
from rich.table import Table

from benchmarks.process_tree import measure
from benchmarks.search_time.checkout import Checkout
from benchmarks.search_time.reach import strategy_for
from stormcellar.harness.core.interfaces import moves
from stormcellar.harness.core.interfaces.situation import parse_program, text_of
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.draw import drawn, space_of
from stormcellar.harness.search.fuzz.server_space import ROUND_INTERVAL_S, ServerSpace
from stormcellar.harness.servers.executors.assignment import Assignment, Knowledge
from stormcellar.harness.servers.search import play_case  # type: ignore[attr-defined]  # in both releases
from stormcellar.harness.servers.strategies.commands.strategy import CommandStrategy
from stormcellar.harness.servers.strategies.strategy import Turn

SEED: Final = 1
SITUATIONS: Final = (
    *("kill:replica", "pause:primary", "partition:isolate@replica", "restart:graceful@primary"),
    *("clients", "kill:primary", "kill:other during pause:replica", "partition:isolate@primary"),
)
CHAIN: Final = 4
NAMESPACES: Final = 100
SAMPLE_S: Final = 0.1


class Work(NamedTuple):
    system: str
    server: str
    """The name of its program."""
    unit: str


WORK: Final = {
    "filling": Work("etcd", "etcd", "events"),
    "tour": Work("etcd", "etcd", "events"),
    "etcd": Work("etcd", "etcd", "situations"),
    "nats": Work("nats", "nats-server", "situations"),
}
"""The namespaces are filled in etcd, because Redis has known bugs, whose sorting would be no fixed work."""


def table(checkouts: Sequence[Checkout], rows: Collection[str], seeds: int | None) -> Table:
    """The work is fixed, so there are no `seeds` to vary."""
    heads = ("work", "checkout", "done", "CPU s", "per CPU minute", "servers' share", "verdict")
    result = Table(*heads, title="The same work, with its start")
    for name in [name for name in WORK if name in rows]:
        if shutil.which(WORK[name].server) is None:
            result.add_row(name, "", f"not measured, because there is no {WORK[name].server}")
            continue
        for checkout in checkouts:
            print(f"measuring {name} with {checkout.name}", file=sys.stderr)
            result.add_row(name, checkout.name, *_figures(checkout, name))
    return result


def _figures(checkout: Checkout, name: str) -> list[str]:
    with TemporaryDirectory() as folder, ServerClock(WORK[name].server) as servers:
        used = measure(checkout.module("fixed_work", name), Path(folder), checkout.environment)
    if used.exit_code:
        sys.exit(used.output)
    done, verdict = used.lines[-1].text.split()
    cpu_s = used.cpu_s - used.lines[0].cpu_s
    rate, share = 60 * int(done) / cpu_s, servers.seconds / cpu_s
    return [f"{done} {WORK[name].unit}", f"{cpu_s:.1f}", f"{rate:.1f}", f"{share:.0%}", verdict]


class ServerClock(threading.Thread):
    """Samples the CPU time of the processes with this name that start from now on."""

    def __init__(self, program: str) -> None:
        super().__init__(daemon=True)
        self._program = program
        self._foreign = set(psutil.pids())
        self._seconds: dict[int, float] = {}
        self._is_over = threading.Event()

    @property
    def seconds(self) -> float:
        return sum(self._seconds.values())

    def __enter__(self) -> ServerClock:
        self.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._is_over.set()
        self.join()

    def run(self) -> None:
        while not self._is_over.wait(SAMPLE_S):
            for pid in set(psutil.pids()) - self._foreign:
                with suppress(psutil.Error):
                    if (process := psutil.Process(pid)).name() == self._program:
                        self._seconds[pid] = sum(process.cpu_times()[:2])


# The rest runs with the Stormcellar of each checkout ---------------------------------------------


def play_situations(system: str) -> tuple[int, str]:
    """Plays the `SITUATIONS` on one start, in chains if the checkout has them. Returns how many were
    reached, and the verdict."""
    programs = [parse_program(text) for text in SITUATIONS]
    given = {"system": system, "cluster": "netns", "seed": SEED, "workload": "set", "behaviours": ()}
    given["rate"] = 100.0
    space = space_of(given)
    assert isinstance(space, ServerSpace)
    faults = [fault for program in programs for fault in program.faults]
    cluster = space.of_cluster(space.nodes(3), faults, SEED, is_long=False, like=())
    if hasattr(moves, "Link"):
        programs = [moves.Program.chain(programs[at : at + CHAIN]) for at in range(0, len(programs), CHAIN)]
    plans = []
    for number, program in enumerate(programs):
        own = {**given, **cluster.options, "situation": text_of(program), "faults": program.faults}
        plan = replace(drawn(own, SEED + number)[0], fault_interval_s=ROUND_INTERVAL_S)  # no long hold
        plans.append(replace(plan, set=cluster.settings, round=number))
    result = play_case(
        Assignment(ServerCase(tuple(plans), True, watches_steps=True)), NAMES_ONLY, Path("run")
    )
    parts = [part for each in _rounds_of(result) for part in getattr(each, "parts", [each])]
    return sum(part.is_reached and not part.is_reread for part in parts), _verdict_of(result)


def play_events(system: str, are_all: bool) -> tuple[int, str]:
    """Plays the first cases of a single node until each event at rest has had one, or else only a kill.
    Returns the number of events, and the last verdict."""
    given: dict[str, Any] = {"system": system, "cluster": "local", "seed": SEED}
    given |= {"behaviours": (), "namespaces": NAMESPACES}
    if not are_all:
        given["faults"] = ("kill",)
    strategy = strategy_for(CommandStrategy, given, Path())
    events = {fault for plan in strategy.resting_plans for fault in plan.faults}
    left, verdict = set(events), "none"
    while left and (proposal := strategy.propose(Turn(strategy.shares[0]))):
        known = Knowledge(resting=tuple(strategy.resting_plans))
        assignment = Assignment(proposal.case, known=known, guide=proposal.guide)
        verdict = _verdict_of(play_case(assignment, NAMES_ONLY, Path(f"run-{time.monotonic_ns()}")))
        left -= {fault for plan in proposal.case.plans for fault in plan.faults}
    return len(events - left), verdict


def _rounds_of(result: Any) -> Any:
    """Release 0.7.0 has them in the result itself."""
    return getattr(result, "coverage", result).rounds


def _verdict_of(result: Any) -> str:
    return str(result.trial.status)


def main(name: str) -> None:
    """Prints a line once its imports are done, and at the end how much it has done."""
    print("begun", flush=True)
    if WORK[name].unit == "events":
        print(*play_events(WORK[name].system, are_all=name == "tour"))
    else:
        print(*play_situations(WORK[name].system))


if __name__ == "__main__":
    main(sys.argv[1])
