"""The one client of a single node. It sends a workload's operations one by one, waits for nothing, and
records the history."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

import trio
from msgspec.structs import replace

from stormcellar.checkers.dumps.controls import control_batches
from stormcellar.checkers.dumps.records import DUMP, EXECUTE, Batch, Executed, Look, Moment
from stormcellar.checkers.history import Op
from stormcellar.checkers.op_errors import GARBLED_PREFIX, ErrorKind, kind_of
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Generator, Pending
from stormcellar.harness.core.generators.seeded import fork
from stormcellar.harness.core.interfaces.calls import Call, Caller
from stormcellar.harness.core.interfaces.cluster import DumpTooLarge
from stormcellar.harness.core.interfaces.commands import (
    DUMP_REPLICAS,
    SEND_BATCH,
    DumpBudget,
    Namespace,
    OverDumpBudget,
    Sending,
)
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.core.runner.operation import failed, perform
from stormcellar.harness.servers.executors.single_node.driver import TIMEOUT_S, NodeDriver, Unserved
from stormcellar.harness.servers.executors.single_node.history import (
    COMMANDS_PROCESS,
    Reading,
    nemesis_events,
    of_workload,
)
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

TICK_NS: Final = 1_000_000
"""The history has no real times, because its parts come from different branches of the node's life."""
SETS_MAX: Final = 3
"""Each check reads all keys, so there are few."""
POLLS_MAX: Final = 1000
KILLED: Final = "the node was killed"


class Past(NamedTuple):
    """What the client has done, and the `generator` of its next operations."""

    history: tuple[Op, ...]
    generator: Generator | None
    process: int = 0
    commands_process: int = COMMANDS_PROCESS
    operations: int = 0
    """The number of the workload's operations."""
    keys: tuple[str | None, ...] = ()
    """The first few of their keys."""
    used_spaces: int = 0
    spaces: tuple[str, ...] = ()
    """The namespaces that each reading dumps."""
    interrupted: tuple[str, ...] = ()
    """Those of them that could not be dumped at rest, and still need their controls."""


class NodeClient:
    """The client of a single node. Without a `workload`, it only has commands. Its requests raise `Unserved`.
    A change that is refused while the node `is_harmed` has an unknown outcome, because a failed sync does not
    undo its write."""

    def __init__(self, driver: NodeDriver, plan: Plan, workload: Workload | None) -> None:
        self.past = Past((), workload.generator(plan.seed) if workload else None)
        self.is_harmed: Callable[[], bool] = lambda: False
        self.moment: Moment = "before"
        """It is `during` while a failpoint is armed."""
        self._driver = driver
        self._plan = plan
        self._workload = workload
        self._budget = DumpBudget()

    def note(self, f: str, **value: object) -> None:
        """Records an operation of the nemesis."""
        for event in nemesis_events(f, self._driver.name, **value):
            self._record(event)

    @property
    def sends_scripts(self) -> bool:
        return self._workload is None

    async def change(self) -> None:
        """Sends the workload's operations up to its next change, or else a script."""
        if self._workload is None:
            await self.fill()
            return
        for _ in range(POLLS_MAX):
            op, rest = self._next(self.past.generator)
            if op is None:
                break
            before = len(self.past.history)
            try:
                done = await self._perform(self._on_few_keys(op))
            finally:
                self.past = self.past._replace(generator=self._updated(rest, before))
            if done.type == "ok" and not self._workload.is_read_only(op):
                return
            if done.type != "ok" and (done.type == "info" or op.f != "cas"):
                raise Unserved(f"{op.f}: {done.error}")
        raise Unserved(f"the workload {self._plan.workload} has no change for a single client")

    async def read_back(self) -> Reading:
        """Makes the workload's final reads."""
        history = tuple([replace(op, final=False) if op.final else op for op in self.past.history])
        self.past = self.past._replace(history=history)
        generator = self._workload.final_generator(of_workload(history)) if self._workload else None
        while True:
            op, rest = self._next(generator)
            if op is None:
                break
            before = len(self.past.history)
            done = await self._perform(replace(op, final=True))
            if str(done.error).startswith(GARBLED_PREFIX):  # a checker reports that
                break
            if done.type != "ok":
                raise Unserved(f"{op.f}: {done.error}")
            generator = self._updated(rest, before)
        return Reading(len(history), len(self.past.history))

    async def fill(self, commands: tuple[str, ...] = ()) -> None:
        """Sends a script to a fresh namespace, and dumps that to learn what must survive."""
        space = self._fresh_space()
        sending = Sending(Batch(self.moment, fork(self._plan.seed, space), commands))
        if self.moment == "during":
            must_end = partial(self._must_end, sending, self.is_harmed())
            sending.must_end = partial(
                trio.from_thread.run_sync, must_end, trio_token=trio.lowlevel.current_trio_token()
            )
        await self._connected()
        try:
            await self._send(space, sending)
            await self.dump([space])
        except (Unserved, trio.Cancelled):
            self.past = self.past._replace(interrupted=(*self.past.interrupted, space))
            raise
        finally:
            if sending.executed:
                self.past = self.past._replace(spaces=(*self.past.spaces, space))

    async def add_control(self, original: str, executed: Sequence[Executed]) -> None:
        """Repeats the commands of an interrupted script, as `checkers/dumps/controls.py` explains."""
        space = self._fresh_space()
        for batch in control_batches(original, executed):
            await self._send(space, Sending(batch))
            await self.dump([space])

    async def dump(self, spaces: Iterable[str]) -> None:
        """A response that the client cannot read gets a second try, as on a cluster."""
        for space in spaces:
            look = Look(len(self.past.history), limit_s=0.0)
            try:
                await self._dump(space, look)
            except Unserved as error:
                if kind_of(str(error)) is not ErrorKind.EXCEPTION:
                    raise
                await self._dump(space, look)

    def _fresh_space(self) -> str:
        self.past = self.past._replace(used_spaces=self.past.used_spaces + 1)
        return str(Namespace.numbered(self.past.used_spaces))

    def _must_end(self, sending: Sending, was_harmed: bool) -> bool:
        """A script ends at the failpoint, so that no later command overwrites what that has lost."""
        if sending.is_abandoned or not self.is_harmed():
            return False
        if sending.executed[-1].outcome == "ok":
            return not was_harmed
        sending.executed[-1] = sending.executed[-1]._replace(outcome="unknown")
        return True

    async def _send(self, space: str, sending: Sending) -> None:
        done = replace(self._invoke(EXECUTE, space, sending.batch), type="info", error=KILLED)
        try:
            await self._call(SEND_BATCH, space, sending)
            if sending.executed and sending.executed[-1].outcome == "unknown":
                raise Unserved(sending.executed[-1].error)
            done = replace(done, type="ok", error=None)
        except Unserved as error:
            done = replace(done, error=str(error))
            raise
        finally:
            sending.is_abandoned = True
            self._record(replace(done, value=list(sending.executed)))
            if done.type == "info":
                self.past = self.past._replace(commands_process=self.past.commands_process + 1)

    async def _dump(self, space: str, look: Look) -> None:
        done = replace(self._invoke(DUMP, space, look), type="fail", error=KILLED)
        try:
            snapshot = await self._call(DUMP_REPLICAS, space)
            self._budget.spend(space, snapshot)
            done = replace(done, type="ok", error=None, value=snapshot)
        except OverDumpBudget as error:
            raise DumpTooLarge(str(error)) from None
        except Unserved as error:
            done = replace(done, error=str(error))
            raise
        finally:
            self._record(done)

    def _invoke(self, f: str, space: str, value: Batch | Look) -> Op:
        process, node = self.past.commands_process, self._driver.name
        return self._record(Op(process=process, f=f, key=space, value=value, node=node))

    async def _connected(self) -> Caller:
        try:
            return await self._driver.session()
        except Exception as error:
            raise Unserved(recorded(error)) from None

    async def _call(self, method: str, space: str, *arguments: Any) -> Any:
        session = await self._connected()
        try:
            return await session.call(Call(method, space, arguments, self._plan.levels[0]), TIMEOUT_S)
        except Exception as error:
            await self._driver.disconnect()
            raise Unserved(recorded(error)) from None

    async def _perform(self, op: Op) -> Op:
        assert self._workload is not None
        session = await self._connected()
        op = self._record(replace(op, node=self._driver.name))
        done = failed(self._workload, op, False, KILLED)
        try:
            done = await perform(self._workload, session, op, max(TIMEOUT_S, self._plan.op_timeout_s))
            if done.type == "fail" and self.is_harmed():
                done = failed(self._workload, op, False, done.error)
        finally:
            self._complete(done)
        if done.type == "info" or (done.type == "fail" and op.f != "cas"):
            await self._driver.disconnect()
        return done

    def _complete(self, done: Op) -> None:
        self._record(done)
        past = self.past
        self.past = past._replace(
            process=past.process + 1 if done.type == "info" else past.process,
            operations=past.operations + 1,
            keys=tuple(dict.fromkeys([*past.keys, done.key]))[:SETS_MAX],
        )

    def _record(self, op: Op) -> Op:
        history = self.past.history
        op = replace(op, index=len(history), time=max(op.time, self._context().time))
        self.past = self.past._replace(history=(*history, op))
        return op

    def _context(self) -> Context:
        history, process = self.past.history, self.past.process
        time = history[-1].time + TICK_NS if history else 0
        return Context(time, (0,), (0,), {0: process}, (self._driver.name,))

    def _next(self, generator: Generator | None) -> tuple[Op | None, Generator | None]:
        """Skips the generator's pauses."""
        context = self._context()
        for _ in range(POLLS_MAX):
            answer = None if generator is None else generator.op(context)
            if not isinstance(answer, Pending):
                return answer or (None, None)
            generator = answer.generator or generator
            context = context._replace(time=max(context.time, answer.until or 0))
        raise Unserved(f"the workload {self._plan.workload} needs several clients")

    def _updated(self, generator: Generator | None, since: int) -> Generator | None:
        for event in self.past.history[since:]:
            if generator is not None:
                free = () if event.type == "invoke" else (0,)
                context = self._context()._replace(free=free, processes={0: event.process})
                generator = generator.update(context, event)
        return generator

    def _on_few_keys(self, op: Op) -> Op:
        if self._plan.workload != "set":
            return op
        keys = self.past.keys
        return op if len(keys) < SETS_MAX else replace(op, key=keys[self.past.operations % SETS_MAX])
