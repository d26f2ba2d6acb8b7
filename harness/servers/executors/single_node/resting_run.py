"""One run of resting scripts: its commands, its events with a dump after each, and its files."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from hashlib import sha256
from typing import Any, Final, TypeVar

import msgspec
import trio
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script, Scripts
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.cluster.local.cluster import READY_S
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence
from stormcellar.harness.core.interfaces.fault import ASKED, FaultSpec, OwnFault, asked_by
from stormcellar.harness.core.interfaces.moves import Heal, Inject, Program, is_pause
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir, append_lines
from stormcellar.harness.core.records.servers import Servers
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.definitions.database.node_control import Action, NodeControl
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.servers.executors.single_node.driver import (
    QUIET_S,
    Exited,
    NodeDriver,
    Unserved,
    masking_for,
)
from stormcellar.harness.servers.executors.single_node.resting_clients import RestingClients
from stormcellar.harness.servers.executors.single_node.tour import events_of, with_events

HEALTH_S: Final = 3.0
SPARE_EVENTS: Final = 3
"""A further event only begins if the time would do for this many, because the analysis follows."""
RESTARTS: Final[dict[str, tuple[Action, str]]] = {
    "kill": ("kill", "start"),
    "restart": ("stop", "restart-start"),
}
"""The operations of the nemesis with which each of these faults begins and ends."""

T = TypeVar("T")


def can_inject(plan: Plan) -> bool:
    """Whether the plan's event only has restarts and tasks, one after the other."""
    tasks = {own.name for own in plan.own_faults if not (own.undo or own.exits or own.needs_peers)}
    moves = [move for move in plan.program.moves if not is_pause(move)]
    if len(moves) % 2 or (plan.faults and not moves):
        return False
    for first, second in zip(moves[::2], moves[1::2], strict=True):
        if not (isinstance(first, Inject) and isinstance(second, Heal)):
            return False
        name, kind = first.fault.name, first.fault.kind
        if name not in (*tasks, "kill") and (name, kind) != ("restart", "graceful"):
            return False
    return True


class RestingRun:
    """A run on a node that is down, and has no data yet. It asks for the `setup` unless that is known, and
    `begun` has the events that it has begun. A tour leaves out those that would last beyond `end_s`."""

    def __init__(
        self,
        driver: NodeDriver,
        plan: Plan,
        scripts: Scripts | None,
        setup: ServerSetup | None,
        end_s: float = math.inf,
    ) -> None:
        self.setup = setup
        self.begun: list[Program] = []
        self._driver, self._node, self._name = driver, driver.node, driver.name
        self._plan, self._end_s = plan, end_s
        self._masking = masking_for(plan, driver.node)
        self._recorded = RecordedRun(began_s=time.monotonic())
        self._workload = catalog.dumps_workload(plan)
        if scripts is not None:
            self._workload.play_only(scripts)
        self._clients = RestingClients(driver, plan, self._workload, self._record)
        self._logs: dict[str, bytes] = {}
        self._unsupported = ""

    @property
    def has_hung(self) -> bool:
        return self._clients.has_hung

    async def play(self, run_dir: RunDir, heals: bool) -> RecordedRun:
        """It ends at the node's first exit, which is then among the `typed_notes`. If it `heals`, the event
        follows the later commands, too. Raises `ClusterError` if the run needs a cluster."""
        try:
            await self._set_up()
            setup = self.setup = self.setup or await self._node.setup()
            self._masking.learn_from(setup)
            servers = Servers(time.time(), {self._name: self._masking.setup(setup)})
            self._recorded.began_s = time.monotonic()
            await self._play_until_trouble(heals)
        finally:
            self._kill()
            await self._driver.disconnect_all()
        if self._unsupported:
            raise ClusterError(self._unsupported)
        if self.begun and not heals:
            self._forget_unplayed_variants()
        self._write(run_dir, servers)
        return self._recorded

    async def generate(self) -> list[Script]:
        try:
            await self._set_up()
            return await self._clients.generate(self._workload.batches("before"))
        finally:
            self._kill()
            await self._driver.disconnect_all()

    async def _set_up(self) -> None:
        try:
            await self._start()
            await self._node.running.once()
            await self._await(self._clients.probe)
        except Exited as exited:
            raise ClusterError(f"{self._name} has exited while it started: {exited}") from None

    async def _play_until_trouble(self, heals: bool) -> None:
        clients, workload, events = self._clients, self._workload, events_of(self._plan.program)
        try:
            spaces = await clients.send(workload.batches("before"))
            if heals:
                await clients.catch_up(spaces)
                for event in events:
                    await self._play_event(event)
                await clients.send(workload.batches("after"))
            await clients.dump(spaces)
            await self._tour(events, spaces)
            if not heals:
                await clients.dump(await clients.send(workload.batches("after")))
        except Exited:
            pass
        except ClusterError as error:
            self._recorded.failures.append(self._masking.message(str(error)))
            if self._driver.is_up:
                await self._driver.await_fate()

    async def _tour(self, events: Sequence[Program], spaces: Sequence[str]) -> None:
        longest_s = 0.0
        for event in events:
            began_s = time.monotonic()
            if self.begun and began_s + SPARE_EVENTS * longest_s >= self._end_s:
                return
            self.begun.append(event)
            await self._play_event(event)
            await self._clients.dump(spaces)
            longest_s = max(longest_s, time.monotonic() - began_s)
        if not events:
            await self._driver.disconnect_all()
            await self._clients.dump(spaces)

    # The node's lives ------------------------------------------------------------------------------

    async def _start(self, patience_s: float = READY_S) -> bool:
        """Returns whether the node is healthy. One broken namespace may keep it from that, so after
        `patience_s` it is enough that it responds to a client, as on a cluster."""
        if self._recorded.typed_notes:
            raise ClusterError(f"{self._name} has exited by itself")
        if not self._driver.is_up:
            self._driver.start()
        end_s = trio.current_time() + patience_s

        async def ask_health() -> bool:
            try:
                await self._driver.ask_health()
            except Unserved:
                if trio.current_time() <= end_s:
                    raise
                await self._clients.probe()
                return False
            return True

        return await self._await(ask_health)

    async def _await(self, request: Callable[[], Awaitable[T]]) -> T:
        try:
            return await self._driver.insist(request, READY_S)
        except Unserved:
            raise ClusterError(f"{self._name} did not serve within {READY_S:g} s") from None

    async def _stop(self) -> bool:
        """Returns whether the node has exited without a kill."""
        has_exited = self._node.has_exited or (self._driver.is_up and await self._driver.stop())
        self._kill()
        return has_exited

    def _kill(self) -> None:
        """Ends a life, and keeps its log and any exit that nobody has asked for."""
        if not self._driver.is_up:
            return
        now_s, (exit, deaths) = time.monotonic() - self._recorded.began_s, self._driver.kill()
        expected, masked = self._plan.expected_exits, self._masking.log_line
        if exit is not None:
            self._recorded.typed_notes.append(exit.as_note(self._name, now_s, expected, masked))
        self._recorded.typed_notes += [death.as_note(now_s, expected, masked) for death in deaths]
        for log in self._node.run_dir.nodes.iterdir():
            self._logs[log.name] = self._logs.get(log.name, b"") + log.read_bytes()

    # The event -------------------------------------------------------------------------------------

    async def _play_event(self, event: Program) -> None:
        await self._driver.disconnect_all()
        for move in event.injections:
            await self._inject(move.fault)
            await self._await(self._clients.probe)
            await self._driver.disconnect_all()

    async def _inject(self, fault: FaultSpec) -> None:
        own = next((each for each in self._plan.own_faults if each.name == fault.name), None)
        has_variants = sum(spec.name == fault.name for spec in self._plan.fault_specs) > 1
        asked = {ASKED: str(fault)} if has_variants else {}
        if own is None:
            action, healing = RESTARTS[fault.name]
            await self._as_nemesis(str(action), partial(self._perform, action), **asked)
        else:
            healing = own.healing
            await self._as_nemesis(own.injection, partial(self._run_task, own), **asked)
        await self._as_nemesis(healing, partial(self._perform, "start"))

    async def _as_nemesis(self, f: str, act: Callable[[], Awaitable[Evidence]], **details: str) -> None:
        value: dict[str, Any] = {"nodes": [self._name], **details}
        event = self._record(Op(process=NEMESIS, type="info", f=f, value=value))
        try:
            evidence = await act()
        except (ClusterError, Exited) as error:
            self._record(replace(event, error=str(error)))
            raise
        self._record(replace(event, value=value | msgspec.to_builtins(evidence)))

    async def _perform(self, action: Action) -> Evidence:
        if action == "start":
            state = "serving" if await self._start(HEALTH_S) else "responding, but not healthy"
            return Evidence(False, f"{state}: {self._name}")
        if action == "kill":
            self._kill()
            return Evidence(True, f"reaped after SIGKILL: {self._name}")
        if action == "stop":
            has_exited = await self._stop()
            return Evidence(has_exited, f"ended after {'SIGTERM' if has_exited else 'SIGKILL'}: {self._name}")
        self._unsupported = "only a cluster can wipe a node, or run a program beside it"
        raise ClusterError(self._unsupported)

    async def _run_task(self, own: OwnFault) -> Evidence:
        token, actions = trio.lowlevel.current_trio_token(), list[Action]()

        def from_thread(action: Action, node: str) -> None:
            trio.from_thread.run(self._perform, action, trio_token=token)
            actions.append(action)

        evidence = await self._driver.run_task(own, self._workload, NodeControl(from_thread))
        if not own.at_rest:  # it may continue in the background
            await trio.sleep(QUIET_S)
        if "kill" in actions or "stop" in actions:
            evidence = replace(evidence, stopped={self._name: "killed" if "kill" in actions else "stopped"})
        return replace(evidence, started=[self._name]) if "start" in actions else evidence

    # The records -----------------------------------------------------------------------------------

    def _record(self, op: Op) -> Op:
        history, time_ns = self._recorded.history, round((time.monotonic() - self._recorded.began_s) * 1e9)
        history.append(self._masking.event(replace(op, index=len(history), time=time_ns)))
        return history[-1]

    def _forget_unplayed_variants(self) -> None:
        """A history only names the variant of a fault if its plan has several, and the plan of a tour that
        has ended early loses the later events."""
        variants = Counter([spec.name for spec in with_events(self._plan, self.begun).fault_specs])
        history = self._recorded.history
        for op in history:
            asked = asked_by(op.value) if op.process == NEMESIS else ""
            if asked and variants[FaultSpec.parse(asked).name] == 1:
                value = {name: part for name, part in op.value.items() if name != ASKED}
                history[op.index] = replace(op, value=value)

    def _write(self, run_dir: RunDir, servers: Servers) -> None:
        run_dir.servers.write_bytes(msgspec.json.encode(servers))
        run_dir.history.touch()
        append_lines(run_dir.history, *self._recorded.history)
        for name, log in self._logs.items():
            text = self._masking.without_known(log.decode(errors="surrogateescape"))
            (run_dir.nodes / name).write_bytes(text.encode(errors="surrogateescape"))
        self._recorded.digest = sha256(run_dir.history.read_bytes()).hexdigest()
        self._recorded.secrets = list(self._masking.known)
