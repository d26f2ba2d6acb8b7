"""One run of resting scripts: the node's starts and stops, its event, and its files."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from hashlib import sha256
from typing import Any, Final

import msgspec
import trio
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script, Scripts
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.cluster.local.cluster import READY_S
from stormcellar.harness.cluster.local.single_node import SingleNode
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence
from stormcellar.harness.core.interfaces.fault import FaultSpec, OwnFault
from stormcellar.harness.core.interfaces.moves import Heal, Inject, is_pause
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir, append_lines
from stormcellar.harness.core.records.servers import Servers
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.definitions.database.node_control import Action, NodeControl
from stormcellar.harness.hosts.agent.deadline import Deadline
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.servers.executors.single_node.life import (
    EXIT_LIMIT_S,
    POLL_S,
    QUIET_S,
    STOP_LIMIT_S,
    Exited,
)
from stormcellar.harness.servers.executors.single_node.resting_clients import RestingClients

HEALTH_S: Final = 3.0
RESTARTS: Final[dict[str, tuple[Action, str]]] = {
    "kill": ("kill", "start"),
    "restart": ("stop", "restart-start"),
}
"""The operations of the nemesis with which each of these faults begins and ends."""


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
    """A run on a node that is down, and has no data yet. It asks for the `setup` unless that is known."""

    def __init__(
        self, node: SingleNode, plan: Plan, scripts: Scripts | None, setup: ServerSetup | None
    ) -> None:
        self.setup = setup
        self._node, self._plan, self._name = node, plan, plan.nodes[0]
        self._masking = Masking(
            plan.set, lambda: str(vars(node.database).get("secret", "")), is_database=True
        )
        self._recorded = RecordedRun(began_s=time.monotonic())
        self._workload = catalog.dumps_workload(plan)
        if scripts is not None:
            self._workload.play_only(scripts)
        self._clients = RestingClients(node, plan, self._workload, self._record)
        self._logs: dict[str, bytes] = {}
        self._is_up = False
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
            await self._clients.close()
        if self._unsupported:
            raise ClusterError(self._unsupported)
        self._write(run_dir, servers)
        return self._recorded

    async def generate(self) -> list[Script]:
        try:
            await self._set_up()
            return await self._clients.generate(self._workload.batches("before"))
        finally:
            self._kill()
            await self._clients.close()

    async def _set_up(self) -> None:
        try:
            await self._start()
            await self._node.running.once()
            await self._await(self._clients.is_served, READY_S)
        except Exited as exited:
            raise ClusterError(f"{self._name} has exited while it started: {exited}") from None

    async def _play_until_trouble(self, heals: bool) -> None:
        clients, workload = self._clients, self._workload
        try:
            spaces = await clients.send(workload.batches("before"))
            if heals:
                await clients.catch_up(spaces)
                await self._strike()
                await clients.send(workload.batches("after"))
            await clients.dump(spaces)
            await self._strike()
            await clients.dump(spaces)
            if not heals:
                await clients.dump(await clients.send(workload.batches("after")))
        except Exited:
            pass
        except ClusterError as error:
            self._recorded.failures.append(self._masking.message(str(error)))
            if self._is_up:  # it may be crashing, which a kill would hide
                with suppress(Exited, ClusterError):
                    await self._await(self._node.serves, EXIT_LIMIT_S)

    # The node's lives ------------------------------------------------------------------------------

    async def _start(self, patience_s: float = READY_S) -> bool:
        """Returns whether the node is healthy. One broken namespace may keep it from that, so after
        `patience_s` it is enough that it responds to a client, as on a cluster."""
        if self._recorded.typed_notes:
            raise ClusterError(f"{self._name} has exited by itself")
        if not self._is_up:
            self._node.start("nothing")
            self._is_up = True
        end_s, is_healthy = trio.current_time() + patience_s, False

        async def is_back() -> bool:
            nonlocal is_healthy
            is_healthy = await self._node.serves()
            return is_healthy or (trio.current_time() > end_s and await self._clients.is_served())

        await self._await(is_back, READY_S)
        return is_healthy

    async def _await(self, condition: Callable[[], Awaitable[bool]], limit_s: float) -> None:
        deadline, began_s = Deadline(limit_s, trio.current_time), trio.current_time()
        while not await condition():
            if (exit := self._node.exit()) is not None:
                raise Exited(exit)
            if deadline.is_over():
                raise ClusterError(f"{self._name} did not serve within {limit_s:g} s")
            await trio.sleep(POLL_S + (trio.current_time() - began_s) / 8)

    async def _stop(self) -> bool:
        """Returns whether the node has exited without a kill."""
        is_asked = self._is_up and not self._node.has_exited
        if is_asked:
            self._node.terminate()
            with trio.move_on_after(STOP_LIMIT_S):
                while not self._node.has_exited:  # noqa: ASYNC110
                    await trio.sleep(POLL_S)
        has_exited = self._node.has_exited
        self._kill(is_stopping=is_asked)
        return has_exited

    def _kill(self, is_stopping: bool = False) -> None:
        """Ends a life, and keeps its log and any exit that nobody has asked for."""
        if not self._is_up:
            return
        exit, self._is_up = self._node.exit(), False
        now_s = time.monotonic() - self._recorded.began_s
        if exit is not None and (exit.is_crash_in_shutdown or not is_stopping):
            note = exit.as_note(self._name, now_s, self._plan.expected_exits, self._masking.log_line)
            self._recorded.typed_notes.append(note)
        self._node.kill()
        self._recorded.typed_notes += [
            death.as_note(now_s, self._plan.expected_exits, self._masking.log_line)
            for death in self._node.traced_deaths()
        ]
        for log in self._node.run_dir.nodes.iterdir():
            self._logs[log.name] = self._logs.get(log.name, b"") + log.read_bytes()

    # The event -------------------------------------------------------------------------------------

    async def _strike(self) -> None:
        await self._clients.close()
        for move in self._plan.program.injections:
            await self._inject(move.fault)
            await self._await(self._clients.is_served, READY_S)
            await self._clients.close()

    async def _inject(self, fault: FaultSpec) -> None:
        own = next((each for each in self._plan.own_faults if each.name == fault.name), None)
        if own is None:
            action, healing = RESTARTS[fault.name]
            await self._as_nemesis(str(action), partial(self._perform, action))
        else:
            healing = f"end-{own.name}"
            await self._as_nemesis(own.name, partial(self._run_task, own))
        await self._as_nemesis(healing, partial(self._perform, "start"))

    async def _as_nemesis(self, f: str, act: Callable[[], Awaitable[Evidence]]) -> None:
        value: dict[str, Any] = {"nodes": [self._name]}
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

        control = NodeControl(from_thread)
        evidence = await self._node.running.own_fault(own, [self._name], self._workload, control=control)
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

    def _write(self, run_dir: RunDir, servers: Servers) -> None:
        run_dir.servers.write_bytes(msgspec.json.encode(servers))
        run_dir.history.touch()
        append_lines(run_dir.history, *self._recorded.history)
        for name, log in self._logs.items():
            text = self._masking.without_known(log.decode(errors="surrogateescape"))
            (run_dir.nodes / name).write_bytes(text.encode(errors="surrogateescape"))
        self._recorded.digest = sha256(run_dir.history.read_bytes()).hexdigest()
        self._recorded.secrets = list(self._masking.known)
