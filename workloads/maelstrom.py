"""The workloads of Maelstrom, for programs that speak its protocol (docs/how-to/maelstrom.md).

Broadcasts, sets, counters and logs only have to converge: when all faults are over, the nodes get a quiet
time (`quiet_time.py`), after which they must return everything that was acknowledged.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.broadcasts import Broadcast
from stormcellar.checkers.convergence import CopiesAgree
from stormcellar.checkers.counters import CounterBounds
from stormcellar.checkers.echo import Echo
from stormcellar.checkers.final_reads import Explains, FinalReads, by_elements, by_sums
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.set_full import SetFull
from stormcellar.checkers.streams import Streams
from stormcellar.checkers.unread import Unread, find_unread, if_marked, keys_in_steps
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import each_node, map_ops, phases, sequence
from stormcellar.harness.core.generators.final import AskAll
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.keyed import Keyed
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Garbled, Steps
from stormcellar.old_names import keep_attributes
from stormcellar.workloads.counter import CounterWorkload
from stormcellar.workloads.final_reads import unread_logs
from stormcellar.workloads.level_workload import LINEARIZABLE, RandomOperations
from stormcellar.workloads.quiet_time import (
    ConvergingValue,
    EndsQuietly,
    NeedsFinalReads,
    after_quiet_time,
    last_changes,
    read_and_compare,
)
from stormcellar.workloads.register import RegisterWorkload
from stormcellar.workloads.set import SetFullWorkload
from stormcellar.workloads.transactions import ListAppendWorkload

keep_attributes(__name__)

DELTAS: Final = range(-5, 5)
"""The amounts that Maelstrom adds to counters."""
LOGS: Final = 4
"""In use at any time."""
OPERATIONS_PER_LOG: Final = 144

Messages = dict[str, list[tuple[int, Any]]]


def _converging(checker: Checker, explains: Explains) -> list[Checker]:
    """The checkers of a value that converges. `checker` judges whether it is right."""
    return [NeedsFinalReads(checker), NeedsFinalReads(FinalReads(explains=explains)), CopiesAgree()]


class LinKvWorkload(RegisterWorkload):
    """Keys are numbers. There is no cas of a key that may not exist."""

    name = "lin-kv"
    summary = "Maelstrom: read, write and cas on many keys; judged linearizable per key"

    def __init__(self, isolation: str, analysis_limit_s: float) -> None:
        super().__init__(LINEARIZABLE, analysis_limit_s)

    def generator(self, seed: int) -> Generator:
        def adapted(op: Op) -> Op:
            key = "".join(filter(str.isdecimal, op.key or ""))
            if op.f == "cas" and op.value[0] is None:
                return replace(op, key=key, f="write", value=op.value[1])
            return replace(op, key=key)

        return map_ops(adapted, Keyed(("read", "read", "write", "cas"), seed, "1"))


class GSetWorkload(ConvergingValue, SetFullWorkload):
    """`key` stands for the only set."""

    name = "g-set"
    key = "the set"
    summary = "Maelstrom: add to a set that only grows; judged by lost elements"

    def __init__(self, isolation: str, analysis_limit_s: float) -> None:
        super().__init__("set", "", "eventual")

    def operation(self, i: int, draw: int) -> Op:
        """Half of the operations are reads. The first element is 0, as in Maelstrom, which some programs
        mistake for no element."""
        if i == 0 or draw >> 63:
            return Op(f=self.operations[0], key=self.key, value=i)
        return Op(f="read", key=self.key)

    def show(self, value: Any) -> Any:
        """The elements, sorted. Maelstrom accepts null, which is how Go encodes an empty slice."""
        if not isinstance(value, list | None):
            raise Garbled(f"{value!r:.200}, which is not a list")
        elements = [element if type(element) is int else repr(element) for element in value or ()]
        return sorted(elements, key=lambda element: (isinstance(element, str), element))

    def final_generator(self, history: Sequence[Op]) -> Generator:
        unused = 1 + max(
            [op.value for op in history if op.f in self.operations and op.process != NEMESIS], default=0
        )
        add = sequence(Op(f=self.operations[0], key=self.key))
        changes = map_ops(lambda op: replace(op, value=unused + int(op.process)), add)
        return phases(last_changes(history, changes), read_and_compare(self.key, self.final_s))

    def checkers(self) -> list[Checker]:
        return _converging(SetFull("eventual"), by_elements)


class BroadcastWorkload(GSetWorkload):
    name = "broadcast"
    key = "the messages"
    operations = ("broadcast",)
    summary = "Maelstrom: broadcast messages to all nodes; judged by lost messages"

    def change(self, op: Op) -> Steps:
        yield Call("broadcast", None, (op.value,))
        return op.value

    def checkers(self) -> list[Checker]:
        return _converging(Broadcast(), by_elements)


class PnCounterWorkload(ConvergingValue, CounterWorkload):
    name = "pn-counter"
    key = "the counter"
    deltas = DELTAS
    summary = "Maelstrom: add positive and negative amounts to a counter; judged by its last values"

    def __init__(self, isolation: str, analysis_limit_s: float) -> None:
        super().__init__("", every_read=False, in_register=False)

    def operation(self, i: int, draw: int) -> Op:
        """Half of the operations are reads."""
        if draw >> 63:
            return Op(f="add", key=self.key, value=self.deltas[draw % len(self.deltas)])
        return Op(f="read", key=self.key)

    def show(self, value: Any) -> int:
        if value is not None and type(value) is not int:
            raise Garbled(f"{value!r:.200}, which is not a whole number")
        return value or 0

    def final_generator(self, history: Sequence[Op]) -> Generator:
        changes = sequence(Op(f="add", key=self.key, value=1))
        return phases(last_changes(history, changes), read_and_compare(self.key, self.final_s))

    def checkers(self) -> list[Checker]:
        return _converging(CounterBounds(every_read=False, final_only=True), by_sums)


class GCounterWorkload(PnCounterWorkload):
    name = "g-counter"
    deltas = range(DELTAS.stop)
    summary = "Maelstrom: add positive amounts to a counter; judged by its last values"


class LaggingListAppendWorkload(EndsQuietly, ListAppendWorkload):
    """For an isolation level without real time, at which an append may take a while to reach all nodes."""

    def final_generator(self, history: Sequence[Op]) -> Generator:
        return after_quiet_time(ListAppendWorkload.final_generator(self, history), self.final_s)

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return find_unread(history, lambda op: keys_in_steps(op, self.write), if_marked(self._shown))


class EchoWorkload(RandomOperations):
    name = "echo"
    operations = ("echo",)
    summary = "Maelstrom: messages that nodes send back; judged by changed ones"

    def operation(self, i: int, draw: int) -> Op:
        return Op(f="echo", value=f"Please echo {i + 1}")

    def change(self, op: Op) -> Steps:
        return (yield Call("echo", None, (op.value,)))

    def checkers(self) -> list[Checker]:
        return [Echo()]


class KafkaWorkload(EndsQuietly, RandomOperations):
    """A poll asks for one or two logs in one request. It continues at the committed offsets, and commits the
    ones that it has reached. At the end all logs are polled from the beginning through every node."""

    name = "kafka"
    operations = ("send", "poll")
    summary = "Maelstrom: logs with offsets that clients poll; judged by lost, skipped and reordered messages"

    def operation(self, i: int, draw: int) -> Op:
        key = str(i // OPERATIONS_PER_LOG + draw % LOGS)
        if draw >> 63:
            return Op(f="send", value=[["send", key, i + 1]])
        other = str(i // OPERATIONS_PER_LOG + (draw >> 32) % LOGS)
        return Op(f="poll", value=[["poll", each] for each in dict.fromkeys((key, other))])

    def final_generator(self, history: Sequence[Op]) -> Generator:
        keys = dict.fromkeys([op.value[0][1] for op in history if op.f == "send" and op.type == "invoke"])
        polls = [Op(f="poll", value=[["poll", key]]) for key in keys]
        return after_quiet_time(each_node(AskAll(polls)), self.final_s)

    def unread(self, history: Sequence[Op]) -> Unread | None:
        return unread_logs(history)

    def is_read_only(self, op: Op) -> bool:
        return op.f == "poll"

    def change(self, op: Op) -> Steps:
        if op.f == "poll":
            found = yield from self._polled([key for _, key in op.value], op.final)
            return [["poll", {key: messages}] for key, messages in found.items()]
        [[f, key, *message]] = op.value
        offset = yield Call("send", None, (key, *message))
        return [[f, key, [offset, *message]]]

    def _polled(self, keys: list[str], is_final: bool) -> Steps:
        """By key, the messages of two polls. A final operation polls from the beginning to the end."""
        committed = None if is_final else (yield Call("list_committed_offsets", None, (keys,)))
        offsets = {key: max((committed or {}).get(key, 0), 0) for key in keys}
        found: Messages = {key: [] for key in keys}
        for _ in count() if is_final else range(2):
            answer = yield Call("poll", None, (dict(offsets),))
            for key, at in list(offsets.items()):
                messages = _messages(answer, key)
                found[key] += messages
                if messages and messages[-1][0] >= at:
                    offsets[key] = messages[-1][0] + 1
                else:
                    del offsets[key]
            if not offsets:
                break
        reached = {key: messages[-1][0] for key, messages in found.items() if messages}
        if reached and not is_final:
            yield Call("commit_offsets", None, (reached,))
        return found

    def checkers(self) -> list[Checker]:
        return [Streams()]


def _messages(answer: object, key: str) -> list[tuple[int, Any]]:
    """The offsets and messages of a poll. Raises `Garbled`."""
    try:
        return msgspec.convert(answer or {}, Messages).get(key, [])
    except msgspec.ValidationError as error:
        raise Garbled(f"{answer!r:.200}, which does not have offsets and messages by key: {error}") from None


WORKLOADS: Final = (
    LinKvWorkload,
    BroadcastWorkload,
    GSetWorkload,
    GCounterWorkload,
    PnCounterWorkload,
    EchoWorkload,
    KafkaWorkload,
)
"""Each is made with the isolation of transactions, which the others ignore, and the time limit of the
analysis."""
