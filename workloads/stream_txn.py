"""Transactions in logs, after Jepsen's workload for Kafka: each one polls and sends on a few logs, and then
commits or aborts.

A transaction never polls a log to which it has already sent, because systems differ on whether it may see its
own messages. The messages of a transaction that is to be aborted are negative, so a recorded schedule
aborts the same ones, and a reader of a counterexample recognizes them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.streams import Streams
from stormcellar.checkers.streams.check import OPEN_LIMIT_S
from stormcellar.checkers.unread import Unread
from stormcellar.checkers.verdict import Checker, Status
from stormcellar.harness.core.generators import continued, each_node, phases, sleep
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.final import AskAll
from stormcellar.harness.core.generators.generator import PENDING, Answer, Generator
from stormcellar.harness.core.generators.seeded import mix64
from stormcellar.harness.core.interfaces.calls import Call, Refused
from stormcellar.harness.core.interfaces.workload import Garbled, Steps
from stormcellar.workloads.final_reads import unread_logs
from stormcellar.workloads.integers import int_or_text
from stormcellar.workloads.level_workload import LevelWorkload

METHOD: Final = "stream_txn"
LOGS: Final = 3
"""In use at any time."""
OPERATIONS_PER_LOG: Final = 100
STEPS_MAX: Final = 4
ABORT_ONE_IN: Final = 10
REWIND_ONE_IN: Final = 8
"""Such a poll begins at the start of its log, and the others at the last message that any client has got."""
PAUSES_S: Final = (0.25, 0.5, 1.0, 2.0, 4.0)
"""Before each repetition of the final reads. The last one is used from then on."""
ABORTED: Final = "aborted on purpose"


class StreamTxnWorkload(LevelWorkload):
    name = "stream-txn"
    operations = ("txn", "poll")
    summary = "send to logs and poll them in transactions; finds aborted reads, torn and lost transactions"
    repeats_final = False
    renews_keys = True
    operations_per_round = 24_000
    final_s = OPEN_LIMIT_S
    """For how long the final reads wait for an open transaction. A run sets it to its recovery limit."""

    def generator(self, seed: int) -> Generator:
        return StreamTransactions(seed, suffix=self.own_key(""))

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """Reads every log through every node. The first round may be the only one that sees a transaction
        with an unknown outcome, so only a second one can show that a part of it is missing. A transaction
        that is still open holds later messages back, so its logs are read until they are complete."""
        before = list(history)
        begun = [op for op in before if op.type == "invoke" and op.f == "txn"]
        reads = _whole_reads(
            dict.fromkeys([key for op in begun for verb, key, _ in op.value if verb == "send"])
        )

        def again(rounds: int, events: Sequence[Op]) -> Generator | None:
            if not events or self._has_waited(events):
                return None
            verdict = Streams(open_limit_s=self.final_s).check([*before, *events])
            if verdict.status is Status.INVALID or "behind" not in verdict.details:
                return None
            pause_s = PAUSES_S[min(rounds, len(PAUSES_S) - 1)]
            return phases(sleep(pause_s), _whole_reads(verdict.details["behind"]))

        return continued(phases(reads, reads), again)

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return unread_logs(history)

    def _has_waited(self, events: Sequence[Op]) -> bool:
        """Whether the time is up, and there has been room for one more round after that."""
        return (events[-1].time - events[0].time) / 1e9 > self.final_s + 2 * PAUSES_S[-1]

    def is_read_only(self, op: Op) -> bool:
        return op.f == "poll"

    def keys(self, op: Op) -> tuple[str, ...]:
        return tuple(dict.fromkeys([key for _, key, _ in op.value]))

    def change(self, op: Op) -> Steps:
        if op.final is True:
            [[_, key, after]] = op.value
            return [["poll", {key: (yield from _to_the_end(key, after))}]]
        is_doomed = _is_doomed(op.value)
        answered = yield Call(METHOD, None, ([list(step) for step in op.value], not is_doomed))
        if is_doomed:
            raise Refused(ABORTED)
        return _results(op.value, answered)

    def completed(self, op: Op) -> Op:
        """A transaction that nobody has asked to commit has failed, whatever else went wrong."""
        return replace(op, type="fail") if op.type == "info" and _is_doomed(op.value) else op

    def checkers(self) -> list[Checker]:
        return [Streams(open_limit_s=self.final_s)]


class StreamTransactions(Struct, frozen=True):
    """Endless. `reached` has the highest offset that a poll has returned from each log. All logs end in
    `suffix`."""

    seed: int
    count: int = 0
    reached: Mapping[str, int] = {}
    suffix: str = ""

    def op(self, ctx: Context) -> Answer:
        if not ctx.free:
            return PENDING
        draw = mix64(self.seed, self.count)
        sign = -1 if (draw >> 32) % ABORT_ONE_IN == 0 else 1
        steps: list[list[Any]] = []
        for number in range(1 + draw % STEPS_MAX):
            choices = mix64(draw, number)
            key = f"log/{self.count // OPERATIONS_PER_LOG + choices % LOGS:05}{self.suffix}"
            if (choices >> 16) % 2 or ["send", key] in [step[:2] for step in steps]:
                steps.append(["send", key, sign * (self.count * STEPS_MAX + number + 1)])
            else:
                steps.append(
                    ["poll", key, self.reached.get(key, 0) if (choices >> 32) % REWIND_ONE_IN else 0]
                )
        f = "txn" if any(step[0] == "send" for step in steps) else "poll"
        op = Op(time=ctx.time, process=ctx.processes[ctx.free[0]], f=f, value=steps)
        return op, replace(self, count=self.count + 1)

    def update(self, ctx: Context, event: Op) -> Generator:
        if event.type != "ok" or event.f not in StreamTxnWorkload.operations:
            return self
        reached = dict(self.reached)
        for step in event.value:
            for key, messages in step[1].items() if step[0] == "poll" else ():
                reached[key] = max([reached.get(key, 0), *(offset for offset, _ in messages)])
        return replace(self, reached=reached)


def _whole_reads(keys: Iterable[str]) -> Generator:
    return each_node(AskAll([Op(f="poll", value=[["poll", key, 0]], final=True) for key in keys]))


def _is_doomed(steps: Sequence[Sequence[Any]]) -> bool:
    return any(step[0] == "send" and step[2] < 0 for step in steps)


def _to_the_end(key: str, after: int) -> Steps:
    """A poll may return only some of the messages, so it is repeated until it gets no further."""
    found: list[list[Any]] = []
    while True:
        steps = [["poll", key, after]]
        [[_, by_key]] = _results(steps, (yield Call(METHOD, None, (steps, True))))
        found += by_key[key]
        if not by_key[key] or by_key[key][-1][0] <= after:
            return found
        after = by_key[key][-1][0]


def _results(steps: Sequence[Sequence[Any]], answered: object) -> list[list[Any]]:
    """The value of a completion, as the checker reads it. Raises `Garbled`."""
    try:
        results = msgspec.convert(answered, list[Any])
        return [_result(step, result) for step, result in zip(steps, results, strict=True)]
    except (msgspec.ValidationError, ValueError, TypeError) as error:
        raise Garbled(f"{answered!r:.200}, which is not a result for each step: {error}") from None


def _result(step: Sequence[Any], result: Any) -> list[Any]:
    verb, key, given = step
    if verb == "send":
        return [verb, key, [None if result is None else _offset(result), given]]
    return [verb, {key: [[_offset(offset), int_or_text(message)] for offset, message in result]}]


def _offset(value: Any) -> int:
    if (offset := int(value)) < 1:
        raise ValueError("offsets begin at 1, because 0 stands for the start of a log; add 1 to yours")
    return offset
