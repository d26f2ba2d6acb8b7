"""The keys of `--preload-keys`, which are written before the history begins, and read back after its end.

The run's own clients do both, so it works wherever they do. Key number i has the value i, which the client
pads to `--value-size`. Nothing else touches these keys, so their check needs no history.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.checkers.ladder import LINEARIZABLE
from stormcellar.checkers.model_names import READ_AFTER_WRITE
from stormcellar.checkers.op_errors import ErrorKind, kind_of
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import sequence
from stormcellar.harness.core.generators.context import Context, Thread
from stormcellar.harness.core.generators.final import PAUSE_NS
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator, Pending
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.stored_data import EXAMPLES_MAX, PATIENCE_S, PreloadReport
from stormcellar.harness.core.interfaces.workload import Garbled, Steps, Workload
from stormcellar.harness.core.plan.plan import Plan

WRITE: Final = "write a preloaded key"
READ: Final = "read a preloaded key"
"""The names of the operations, which no method of a user can have."""
TIMEOUT_MIN_S: Final = 10.0
"""All clients send as fast as they can, so their requests take longer than those of the workload."""
STORE_LEVELS: Final = (LINEARIZABLE, "quorum")
"""The bundled store keeps linearizable keys apart from those of all other levels, so it gets both kinds."""


class PreloadCalls(Workload):
    """Performs both operations, with the same options of the client as the run's own workload."""

    name = "preload"

    def __init__(self, workload: Workload) -> None:
        self.behaviours = workload.behaviours
        self.run_seed = workload.run_seed
        self.value_size = self.preloaded_size = workload.preloaded_size

    def steps(self, op: Op) -> Steps:
        if op.f == WRITE:
            yield Call("write", op.key, (op.value,))
            return op.value
        found = yield Call("read", op.key)
        if found is None:
            return None
        if found not in (op.value, str(op.value), str(op.value).encode()):
            raise Garbled(f"{found!r:.60} instead of {op.value}")
        return op.value

    def generator(self, seed: int) -> Generator:
        return sequence()

    def checkers(self) -> list[Checker]:
        return []


class EachKey(ABC):
    """A generator that repeats an operation for each key until it is settled, and gives up if none has been
    for a long time. A client pauses after a failure, because its node may refuse all requests.

    Unlike other generators it changes in place, though only in `update`, so that it can have many keys."""

    f: str

    def __init__(self, plan: Plan) -> None:
        self.settled = 0
        self.error = ""
        """The error of the latest operation that had one."""
        self._plan = plan
        self._levels = STORE_LEVELS if "quorums" in plan.offers else plan.levels[:1]
        self._patience_ns = round(max(PATIENCE_S, plan.recovery_limit_s) * 1e9)
        self._waiting = deque(range(1, plan.preload_keys + 1))
        self._asked: dict[int | str, int] = {}
        self._paused_until_ns: dict[Thread, int] = {}
        self._settled_ns = 0

    @abstractmethod
    def _settles(self, completion: Op) -> bool: ...

    def op(self, ctx: Context) -> Answer:
        if not (self._waiting or self._asked) or ctx.time - self._settled_ns > self._patience_ns:
            return None
        if not (self._waiting and ctx.free):
            return PENDING
        due_ns = {thread: self._paused_until_ns.get(thread, 0) for thread in ctx.free}
        thread = min(ctx.free, key=due_ns.__getitem__)
        if due_ns[thread] > ctx.time:
            return Pending(due_ns[thread])
        number = self._waiting[0]
        op = Op(
            time=ctx.time,
            process=ctx.processes[thread],
            f=self.f,
            key=f"preloaded{number}x{self._plan.round}" if self._plan.round else f"preloaded{number}",
            value=number,
            level=self._levels[number % len(self._levels)],
        )
        return op, self

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.type == "invoke":
            self._asked[event.process] = self._waiting.popleft()
            return self
        number = self._asked.pop(event.process)
        if event.type != "ok":
            self.error = str(event.error)
        if self._settles(event):
            self.settled += 1
            self._settled_ns = event.time
        else:
            self._waiting.append(number)
            self._paused_until_ns[int(event.process) % self._plan.concurrency] = event.time + PAUSE_NS
        return self


class Loading(EachKey):
    """A write with an unknown outcome can be repeated, because its key never gets another value."""

    f = WRITE

    def _settles(self, completion: Op) -> bool:
        return completion.type == "ok"

    def failure(self) -> str:
        """The reason why the run cannot begin, or an empty string."""
        if self.settled == self._plan.preload_keys:
            return ""
        return (
            f"only {self.settled:,} of the {self._plan.preload_keys:,} keys of --preload-keys could be "
            f"written (the last error was {self.error or 'none'}); if they are too much for the system, "
            "lower that option or --value-size"
        )


class ReadingBack(EachKey):
    """If the level allows stale reads, a missing key is read again, because its replica may be catching up.
    That wait is left out if the run `may_lose` keys anyway."""

    f = READ

    def __init__(self, plan: Plan, may_lose: bool) -> None:
        super().__init__(plan)
        promise = plan.promises.get(plan.levels[0], LINEARIZABLE)
        self._waits = not may_lose and promise not in (LINEARIZABLE, READ_AFTER_WRITE)
        self._intact = 0
        self._lost: dict[str | None, str] = {}
        self._changed: list[str] = []

    def _settles(self, completion: Op) -> bool:
        read = f"a read of {completion.key} through {completion.node}"
        if kind_of(completion.error) is ErrorKind.GARBLED:
            self._changed.append(f"{read} was {completion.error}")
        elif completion.type != "ok":
            return False
        elif completion.value is None:
            self._lost[completion.key] = f"{read} found no value"
            return not self._waits
        else:
            self._intact += 1
        self._lost.pop(completion.key, None)
        return True

    def report(self, was_stopped: bool) -> PreloadReport:
        """If the reading `was_stopped`, the keys for which it was still waiting do not count as lost."""
        lost = [] if was_stopped and self._waits else list(self._lost.values())
        examples = (*self._changed, *lost)[:EXAMPLES_MAX]
        return PreloadReport(self._intact, len(lost), len(self._changed), examples, self.error)
