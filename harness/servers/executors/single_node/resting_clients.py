"""The clients of a run of resting scripts. Each takes the next operation as soon as it is free."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Any, Final

import msgspec
import trio
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import DUMP, PROBE, Batch, Look, Script, Snapshot
from stormcellar.checkers.dumps.trees import is_same
from stormcellar.checkers.history import Op
from stormcellar.checkers.op_errors import ErrorKind, kind_of
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import ClusterError, NotSent
from stormcellar.harness.core.interfaces.commands import GENERATE, NAMESPACES_MAX, Namespace
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.core.runner.operation import failed, perform
from stormcellar.harness.servers.executors.single_node.driver import POLL_S, TIMEOUT_S, NodeDriver, Unserved

WAIT_S: Final = 60.0
"""The time that a run gives a dump which keeps failing."""
PATIENCE_S: Final = 5.0
"""The part of that time that these clients wait, before they leave the run to a cluster."""


class RestingClients:
    """Their methods raise `Exited` and `ClusterError`. `record` adds an event to the history. The node
    `has_hung` if it was still running when it stopped serving."""

    def __init__(
        self, driver: NodeDriver, plan: Plan, workload: Workload, record: Callable[[Op], Op]
    ) -> None:
        self._driver, self._plan, self._workload, self._record = driver, plan, workload, record
        self.has_hung = False
        self._processes = list(range(plan.concurrency))
        self._looks = count()
        self._resting: dict[str, Any] = {}

    async def send(self, batches: Sequence[Op]) -> list[str]:
        """Returns their namespaces."""
        await self._perform_all(batches)
        spaces = [op.key or "" for op in batches]
        for space in spaces:
            self._resting.pop(space, None)
        return spaces

    async def dump(self, spaces: Sequence[str], is_recorded: bool = True) -> None:
        """Dumps each until the node has caught up, and once more if it has changed, as the checker asks."""
        look = msgspec.to_builtins(Look(next(self._looks), WAIT_S))
        waited_s = 0.0
        while spaces:
            dumps = await self._perform_all(
                [Op(f=DUMP, key=each, value=look) for each in spaces], is_recorded
            )
            unsettled = [op for op in dumps if not self._is_settled(op, is_repeated=waited_s > 0)]
            if unsettled and waited_s > PATIENCE_S:
                reason = unsettled[0].error or "the node has not caught up"
                raise ClusterError(f"{unsettled[0].key} could not be dumped for {PATIENCE_S:g} s ({reason})")
            if spaces := [op.key or "" for op in unsettled]:
                await trio.sleep(POLL_S + waited_s)
                waited_s += POLL_S + waited_s

    async def catch_up(self, spaces: Sequence[str]) -> None:
        """Waits like `dump`, but leaves nothing to compare."""
        await self.dump(spaces, is_recorded=False)

    async def probe(self) -> None:
        """Raises `Unserved`. A node may call itself healthy while it still loads its data."""
        if not await self._is_served_at(0):
            raise Unserved("it does not respond to a client")

    async def _is_served_at(self, client: int) -> bool:
        probe = Op(f=PROBE, key=Namespace.numbered(NAMESPACES_MAX))
        return (await self._perform(client, probe)).type == "ok"

    async def generate(self, batches: Sequence[Op]) -> list[Script]:
        """The commands that these random batches would send. Those from templates still have their kinds."""
        calls = [
            Call(GENERATE, None, (msgspec.convert(op.value, Batch),), self._plan.levels[0]) for op in batches
        ]
        try:
            session = await self._driver.session()
            return [Script(tuple(await session.call(call, TIMEOUT_S))) for call in calls]
        except Exception as error:  # the user's code
            raise ClusterError(recorded(error)) from None

    def _is_settled(self, dump: Op, is_repeated: bool) -> bool:
        if dump.type != "ok":
            return is_repeated and kind_of(dump.error) is ErrorKind.EXCEPTION
        snapshot = msgspec.convert(dump.value, Snapshot)
        if not snapshot.is_caught_up:
            return False
        before = self._resting.setdefault(dump.key or "", snapshot.dumps)
        return is_repeated or (is_same(before, snapshot.dumps) and not snapshot.error)

    async def _perform_all(self, operations: Sequence[Op], is_recorded: bool = True) -> list[Op]:
        waiting, completions = list(reversed(operations)), []
        unserved: list[int] = []
        record: Callable[[Op], Op] = self._record if is_recorded else lambda op: op

        async def work(client: int) -> None:
            while waiting:
                op = record(replace(waiting.pop(), process=self._processes[client], node=self._driver.name))
                done = record(await self._perform(client, op))
                completions.append(done)
                if done.type == "info":
                    self._processes[client] += self._plan.concurrency
                if not (
                    self._driver.is_connected(client)
                    or await self._driver.await_fate(partial(self._is_served_at, client))
                ):
                    unserved.append(client)
                    waiting.clear()

        async with trio.open_nursery() as nursery:
            for client in range(min(self._plan.concurrency, len(operations))):
                nursery.start_soon(work, client)
        self._driver.check_running()
        if unserved:
            self.has_hung = True
            raise ClusterError(f"{self._driver.name} has stopped serving")
        return completions

    async def _perform(self, client: int, op: Op) -> Op:
        try:
            session = await self._driver.session(client)
        except NotSent as error:
            return failed(self._workload, op, True, recorded(error))
        timeout_s = self._workload.real_timeout_s(op, self._plan.op_timeout_s)
        done = await perform(self._workload, session, op, timeout_s)
        if done.type != "ok":
            await self._driver.disconnect(client)
        return done
