"""Clock faults: steps, strobes and drifts.

They change the host's clock, or, if the kernel is shared, the clock of each process; a clock that other
systems use is never changed. The agent measures the change against a clock that no fault affects, and
`clock_evidence.py` determines whether it took effect.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec
import trio

from stormcellar.harness.cluster.agent_bundle import this_machine
from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.hosts.clock_evidence import (
    BEYOND,
    EXACT_MS,
    REMEDY,
    RIGHT_MS,
    Answer,
    ClockReading,
    Effect,
    HostClock,
    ProcessClock,
    ReadingOrError,
    effect,
    evidence,
    move_words,
    own_words,
    shows,
    view,
    was_wrong,
)
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.cluster.hosts.processes import Processes
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, Lost, NotSent, Unavailable
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.definitions.database.base import TellsTime

TELL_LIMIT_S: Final = 1.0
"""For a system to report the time of a node."""
KEPT_S: Final = 1.2
"""A server may report a cached time for so long; many update it once a second."""
ASK_AGAIN_S: Final = 0.1
STROBE_WATCH_S: Final = 0.1
STROBE_LOOKS: Final = 16
RATE_EXACT_PPM: Final = 1.0
RATE_SEEN_PPM: Final = 1000
"""A larger drift has to be measured within 0.2 s, and not only reported by the kernel."""


class ClockFaults:
    """Implements `Clock`, `Strobe` and `Drift`."""

    def __init__(self, hosts: HostedNodes, processes: Processes) -> None:
        self._hosts = hosts
        self._processes = processes
        self._with_page: Collection[str] = ()
        """The nodes whose processes have a clock of their own."""

    async def prepare(self) -> None:
        if HostNeed.OWN_CLOCK in self._hosts.needs:
            asked = {node: {"node": node} for node in self._hosts.sites if node in self._hosts.shared_kernel}
            answers = await self._hosts.each("wall-prepare", asked)
            self._with_page = tuple(answers)
            for node, answer in answers.items():
                self._processes.add_environment(node, answer["env"])

    async def after_start(self) -> None:
        """Refuses a run in which no clock fault could have an effect."""
        nodes = [node for node in self._hosts.nodes if node in self._with_page]
        programs = {
            node: answer["programs"]
            for node, answer in (await self._hosts.broadcast("wall-reach", nodes)).items()
        }
        if nodes and all(reasons and all(reasons.values()) for reasons in programs.values()):
            why = [BEYOND[reason].format(program) for program, reason in programs[nodes[0]].items()]
            reason = f"{'; '.join(why)}: {REMEDY}"
            raise Unavailable(
                f"{reason}, or leave out the faults clock, strobe and drift", {HostNeed.OWN_CLOCK: reason}
            )

    # Clock -----------------------------------------------------------------------------------------

    async def bump(self, offsets_ms: Mapping[str, int]) -> Evidence:
        nodes = self._hosts.named(offsets_ms)
        before = await self._ask_time(nodes)
        answers = await self._change_clocks("bump", {node: {"offset_ms": offsets_ms[node]} for node in nodes})
        done = {node for node in answers if abs(answers[node].moved_ms - offsets_ms[node]) < EXACT_MS}
        return evidence("clocks moved", await self._moved(answers, before, done))

    async def reset(self) -> Evidence:
        """Ends all steps, strobes and drifts."""
        nodes = [
            node
            for node in self._hosts.sites
            if node in self._with_page or node not in self._hosts.shared_kernel
        ]
        before = await self._ask_time(nodes)
        answers = await self._change_clocks("reset", {node: {} for node in nodes})
        wrong = {node: answer for node, answer in answers.items() if was_wrong(answer)}
        done = {node for node in wrong if abs(wrong[node].left_ms) < RIGHT_MS}
        effects = await self._moved(wrong, before, done)
        return evidence("clocks moved", effects, explain=False)  # the change itself has given the reason

    async def _moved(
        self, answers: Mapping[str, Answer], before: Mapping[str, ReadingOrError], done: Collection[str]
    ) -> list[Effect]:
        """`done`: the nodes whose clocks have changed as requested."""
        after = await self._ask_time_after(answers, before)
        effects = []
        for node, answer in answers.items():
            own = before.get(node), after.get(node)
            detail = f"{node} by {move_words(answer)}{own_words(*own)}"
            effects.append(effect(node, answer, self._is_up(node), node in done, shows(answer, *own), detail))
        return effects

    # Strobe ----------------------------------------------------------------------------------------

    async def strobe(self, deltas_ms: Mapping[str, int], period_ms: int) -> Evidence:
        nodes = self._hosts.named(deltas_ms)
        before = await self._ask_time(nodes)
        asked = {node: {"delta_ms": deltas_ms[node], "period_ms": period_ms} for node in nodes}
        answers = await self._change_clocks("strobe", asked)
        shown = await self._watch_strobes(before, deltas_ms, period_ms)
        effects = []
        for node, answer in answers.items():
            done = isinstance(answer, ProcessClock) or abs(answer.moved_ms - deltas_ms[node]) < EXACT_MS
            own = "forth" in shown[node] if node in shown else None
            itself = f" (it shows {' and '.join(sorted(shown[node], reverse=True))})" if node in shown else ""
            detail = f"{node} by {deltas_ms[node]:+d} ms{itself}"
            effects.append(effect(node, answer, self._is_up(node), done, own, detail))
        return evidence(f"clocks jump forth and back every {period_ms} ms", effects)

    async def _watch_strobes(
        self, before: Mapping[str, ReadingOrError], deltas_ms: Mapping[str, int], period_ms: int
    ) -> dict[str, set[str]]:
        """The sides of their strobes ("forth", "back") that the nodes showed, if they can be distinguished.
        Ends when all have shown "forth", or after the duration of a jump and at least `STROBE_LOOKS`
        measurements."""
        steady = {
            node: readings.lead_ms
            for node, readings in before.items()
            if isinstance(readings, ClockReading) and abs(deltas_ms[node]) > 4 * readings.within_ms
        }
        shown: dict[str, set[str]] = {node: set() for node in steady}
        began, looks = trio.current_time(), 0
        while any(len(sides) < 2 for sides in shown.values()):
            is_seen = all("forth" in sides for sides in shown.values())
            is_over = trio.current_time() - began > STROBE_WATCH_S + (0 if is_seen else 2 * period_ms / 1000)
            if is_over and (is_seen or looks >= STROBE_LOOKS):
                break
            looks += 1
            for node, readings in (await self._ask_time(list(shown))).items():
                if isinstance(readings, ClockReading):
                    forth = abs(readings.lead_ms - steady[node]) > abs(deltas_ms[node]) / 2
                    shown[node].add("forth" if forth else "back")
            await trio.sleep(min(period_ms, 50) / 1000 / 4)
        return shown

    # Drift -----------------------------------------------------------------------------------------

    async def drift(self, rates_ppm: Mapping[str, int]) -> Evidence:
        """Reports that the drift has begun; its result is measured by the reset."""
        nodes = self._hosts.named(rates_ppm)
        answers = await self._change_clocks("drift", {node: {"rate_ppm": rates_ppm[node]} for node in nodes})
        effects = []
        for node, answer in answers.items():
            asked = rates_ppm[node]
            done = abs(answer.rate_ppm - asked) < RATE_EXACT_PPM
            detail = f"{node} by {answer.rate_ppm:+,.6g} ppm"
            if isinstance(answer, HostClock):
                gained_ppm = answer.gained_ns / answer.in_ns * 1e6
                done = done and (abs(asked) < RATE_SEEN_PPM or abs(gained_ppm - asked) < abs(asked) / 5)
                detail += f", {answer.gained_ns / 1e3:+.0f} us in {answer.in_ns / 1e6:.0f} ms"
            effects.append(effect(node, answer, self._is_up(node), done, None, detail))
        return evidence("clocks drift", effects)

    # ------------------------------------------------------------------------------------------------

    def _is_up(self, node: str) -> bool:
        return self._processes.states().get(node) == "up"

    async def _change_clocks(self, what: str, args: Mapping[str, Value]) -> dict[str, Answer]:
        """Ask all fault agents, each for the clock that is its to change; their answers in the cluster's
        order."""
        faked = {node: {"node": node, **args[node]} for node in args if node in self._hosts.shared_kernel}
        if unprepared := [node for node in faked if node not in self._with_page]:
            raise ClusterError(
                f"{unprepared[0]} has no clock of its own, because the run requested no clock fault"
            )
        here = this_machine()
        own: Value = {"shared": False, "harness_boot": here.boot if here else ""}
        real = {node: {**own, **args[node]} for node in args if node not in self._hosts.shared_kernel}
        answers: dict[str, Answer] = {}
        for node, answer in (await self._hosts.each(f"wall-{what}", faked)).items():
            answers[node] = msgspec.convert(answer, ProcessClock)
        for node, answer in (await self._hosts.each(f"clock-{what}", real)).items():
            answers[node] = msgspec.convert(answer, HostClock)
        return {node: answers[node] for node in self._hosts.named(answers)}

    async def _ask_time(self, nodes: Sequence[str]) -> dict[str, ReadingOrError]:
        """The clocks of the running nodes, if the system reports them."""
        system = self._hosts.system
        if not isinstance(system, TellsTime):
            return {}

        async def one(node: str) -> ReadingOrError:
            asked_ns = time.monotonic_ns()
            with suppress(NotSent, Lost), trio.move_on_after(TELL_LIMIT_S):
                seconds = await system.time(self._hosts.sites[node])
                return None if seconds is None else view(seconds, asked_ns, time.monotonic_ns())
            return None

        readings, errors = await at_once(filter(self._is_up, nodes), one, ClusterError)
        return {node: known for node, known in (readings | errors).items() if known is not None}

    async def _ask_time_after(
        self, answers: Mapping[str, Answer], before: Mapping[str, ReadingOrError]
    ) -> dict[str, ReadingOrError]:
        """The same after a change. Nodes that do not show it are asked again for `KEPT_S`."""
        after: dict[str, ReadingOrError] = {}
        waiting = [
            node for node in before if node in answers and not (answers[node].strobes or answers[node].jumps)
        ]
        deadline = trio.current_time() + KEPT_S
        while True:
            after |= await self._ask_time(waiting)
            waiting = [
                node for node in waiting if shows(answers[node], before[node], after.get(node)) is False
            ]
            if not waiting or trio.current_time() > deadline:
                return after
            await trio.sleep(ASK_AGAIN_S)
