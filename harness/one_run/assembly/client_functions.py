"""Client functions as a workload: `read(node, key)`, `write(node, key, value)`, one for each kind of
operation.

After all faults are undone everything is read once more, as the last fault may have lost data.
"""

from __future__ import annotations

import inspect
from collections.abc import Mapping, Sequence, Set
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.linear.stream import Stream
from stormcellar.checkers.models import MODELS, Counter, Model, frozen
from stormcellar.checkers.unread import Unread, find_unread, found_empty_by, key_changed_by, unanswered
from stormcellar.checkers.verdict import Checker, Verdict
from stormcellar.harness.core.generators import each_node, limit, sequence
from stormcellar.harness.core.generators.final import AskAll, Drain, while_answered
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.keyed import UNIQUE, Keyed
from stormcellar.harness.core.interfaces.calls import Call, named_in
from stormcellar.harness.core.interfaces.workload import Steps, Watcher, Workload
from stormcellar.harness.definitions.database.function_session import Function

CONTAINS: Final = "contains"
REMOVE: Final = "remove"
BARE: Final = frozenset(
    {
        *("read", "get", "delete", "dequeue", "pop", "delete-min", "fetch-and-increment", "read-prefix"),
        *("acquire", "release"),
    }
)
CAS: Final = "cas"
KNOWN: Final = UNIQUE | BARE | {CAS, CONTAINS, REMOVE}
READS: Final = frozenset({"read", "get", "read-prefix", CONTAINS})
WITHOUT_RESULT: Final = frozenset({REMOVE, "delete"})
"""Operations whose result cannot be wrong, like those in `UNIQUE`."""

TAKES: Final = ("dequeue", "pop", "delete-min")
TAKING_S: Final = 10
"""How long the emptying of queues continues without a success."""
WATCH_STEPS: Final = 2_000
"""The effort after which a running test stops looking for a violation on a key."""
MORE: Final = 100
"""The number of final operations if there is nothing to read or to take."""


class NamedOperations(Workload):
    """Operations that a model or a user's checkers judge. `methods` has the name of the client's method for
    the `f` of each operation. `reads` are the operations that change nothing, besides those in `READS`."""

    name = "functions"
    reads_with_new_clients = True
    how_to_read = "if one of the operations only reads, declare it with reads=[NAME]"

    def __init__(
        self,
        methods: Mapping[str, str],
        model: Model | None,
        generator: Generator | None,
        checkers: Sequence[Checker] = (),
        reads: Sequence[str] = (),
    ) -> None:
        """Raises ValueError. Without a generator each kind of operation is equally frequent."""
        if not methods:
            raise ValueError("there are no operations")
        for f in reads:
            if f not in methods:
                raise ValueError(
                    f"reads has {f!r}, which is not an operation; there are {', '.join(methods)}"
                )
            if model is not None and model.unanswered(f, None) is not None:
                raise ValueError(f"reads has {f!r}, but in the model {model.name} it changes the state")
        self._methods = dict(methods)
        self._reads = frozenset(reads) - READS
        self.knows_reads = model is not None
        self._checkers = list(checkers)
        self._model = model
        self._generator = generator
        ours = model is not None and type(model) is MODELS.get(model.name)
        self._untold = model.operations - model.answers if model is not None and ours else frozenset()
        for f in methods if generator is None else ():
            _check_known(f, model, self._reads)

    def generator(self, seed: int) -> Generator:
        return self._generator or self._keyed(seed)

    def final_generator(self, history: Sequence[Op]) -> Generator | None:
        """Reads everything through every node, or else takes everything out, or else sends `MORE`
        operations."""
        asked = [op for op in history if op.type == "invoke"]
        questions = self._questions(asked)
        if questions:
            return each_node(AskAll(questions))
        take = next((f for f in TAKES if f in self._methods), None)
        if take is not None:
            keys = dict.fromkeys([op.key for op in asked])
            return while_answered(TAKING_S, len(history), sequence(*[Drain(key, take) for key in keys]))
        if self._generator is not None:  # it starts again, and must not write a value twice
            return limit(MORE, self._generator) if all(op.value is None for op in asked) else None
        answered = sum(op.type == "ok" for op in history)
        return limit(MORE, replace(self._keyed(len(asked)), count=len(asked), answered=answered))

    def unread(self, history: Sequence[Op]) -> Unread | None:
        """A key with several questions, such as `contains` for each element, needs all their answers."""
        questions = self._questions([op for op in history if op.type == "invoke" and op.process != NEMESIS])
        if not questions:
            take = next((f for f in TAKES if f in self._methods), None)
            puts = key_changed_by(*(self._methods.keys() - TAKES))
            return None if take is None else find_unread(history, puts, found_empty_by(take), "queue")
        return unanswered(history, questions, self.is_read_only)

    def _keyed(self, seed: int) -> Keyed:
        return Keyed(tuple(sorted(self._methods)), seed, amount=_amount(self._model))

    def _questions(self, asked: Sequence[Op]) -> list[Op]:
        """A read without a value of every key, if there is such an operation; otherwise all read-only
        operations, and `contains` for every element."""
        bare = [op for op in asked if op.value is None and self.is_read_only(op)]
        read = next((op.f for op in bare if op.f not in self._reads), None)
        questions: dict[tuple[str, str | None, str], Op] = {}
        for f, has_key in dict.fromkeys((op.f, op.key is not None) for op in bare if op.f in self._reads):
            keys = [op.key for op in asked if op.key is not None] if has_key else [None]
            questions |= {(f, key, repr(None)): Op(f=f, key=key) for key in keys}
        for op in asked:
            if read is not None:
                question = Op(f=read, key=op.key)
            elif self.is_read_only(op):
                question = Op(f=op.f, key=op.key, value=op.value)
            elif CONTAINS in self._methods and op.f in UNIQUE:
                question = Op(f=CONTAINS, key=op.key, value=[op.value, None])
            else:
                continue
            questions[question.f, question.key, repr(question.value)] = question
        return list(questions.values())

    def checkers(self) -> list[Checker]:
        return self._checkers

    def stream(self) -> Watcher | None:
        return None if self._model is None else _ModelWatcher(self._model)

    def steps(self, op: Op) -> Steps:
        answered = yield Call(
            self._methods.get(op.f, op.f), op.key, tuple(_given(op.f, op.value, self._model))
        )
        if op.f == CONTAINS:
            return [op.value[0], answered]
        if op.f == "read" and answered is None and isinstance(self._model, Counter):
            return 0
        told = op.value is None and op.f not in self._untold
        return answered if told else op.value

    def is_read_only(self, op: Op) -> bool:
        """Whether an invocation changes nothing, whatever its answer. The removal of a value changes nothing
        if it finds none, but only the answer shows that."""
        if self._model is None:
            return op.f in READS or op.f in self._reads
        return self._model.unanswered(op.f, op.value) is None


class _ModelWatcher:
    """Looks for a violation with little effort. It leaves hard histories, and errors of a user's model, to
    the checker of the whole history."""

    def __init__(self, model: Model) -> None:
        self._stream: Stream | None = Stream(model, failed_cas="mismatch", steps=WATCH_STEPS)

    def feed(self, op: Op) -> Verdict | None:
        try:
            return None if self._stream is None else self._stream.feed(op)
        except Exception:
            self._stream = None
            return None


class Functions(NamedOperations):
    """The same with client `functions`, by the name of their operation or its alias."""

    functions: Mapping[str, Function]

    def __init__(
        self,
        functions: Mapping[str, Function],
        model: Model | None,
        generator: Generator | None,
        checkers: Sequence[Checker] = (),
        reads: Sequence[str] = (),
    ) -> None:
        """Raises ValueError."""
        check_functions(functions)
        self.functions = {}
        for name, function in functions.items():
            f = name if model is None else named_in(name, model.operations)
            if model is not None and (f is None or f in self.functions):
                problem = f"has no operation {name!r}" if f is None else f"has {f!r} under two names"
                raise ValueError(f"{model.name} {problem}; it has {', '.join(sorted(model.operations))}")
            self.functions = {**self.functions, f or name: function}
        reads = [named_in(f, self.functions) or f for f in reads]
        super().__init__({f: f for f in self.functions}, model, generator, checkers, reads)
        for f, function in self.functions.items() if generator is None else ():
            _check_signature(f, function, model)


def check_functions(functions: Mapping[str, Function]) -> None:
    """Raises ValueError for one that cannot be called."""
    for f, function in functions.items():
        if not callable(function):
            raise ValueError(f"the operation {f!r} is {function!r}; it is a function of a node and a key")


def _given(f: str, value: Any, model: Model | None) -> list[Any]:
    """The function's arguments after the node and the key."""
    if value is None or _amount(model) is not None:
        return []
    if f == CONTAINS:
        return list(value[:1])
    return list(value) if f == CAS else [value]


def _amount(model: Model | None) -> int | None:
    """That of each `add` of a counter, if it is always the same, and so no argument."""
    return model.amount if isinstance(model, Counter) else None


def _sample(f: str, model: Model | None) -> Any:
    """A value like those that the operation gets without a generator."""
    return {CAS: [None, 1], CONTAINS: [1, None]}.get(
        f, _amount(model) or 1 if f in UNIQUE or f == REMOVE else None
    )


def _check_known(f: str, model: Model | None, reads: Set[str]) -> None:
    """Raises ValueError if `f` needs a generator."""
    if f not in KNOWN and f not in reads:
        known = ", ".join(sorted(KNOWN))
        raise ValueError(
            f"the operation {f!r} needs a generator; without one there are {known}. "
            "For operations of your own, write a Scenario (docs/how-to/scenarios.md)"
        )
    if (wrong := None if model is None else model.malformed(f, frozen(_sample(f, model)))) is not None:
        raise ValueError(f"the operation {f!r} needs a generator, because of its values: {wrong}")


def _check_signature(f: str, function: Function, model: Model | None) -> None:
    """Raises ValueError if `function` does not accept the arguments of `f`."""
    values = {CAS: ("expected", "new")}.get(f, ("value",) * len(_given(f, _sample(f, model), model)))
    arguments = ("node", "key", *values)
    try:
        inspect.signature(function).bind(*arguments)
    except TypeError as error:
        raise ValueError(f"the operation {f!r} is called with ({', '.join(arguments)}): {error}") from None
    except ValueError:
        pass  # a function that was not written in Python may have no signature


def check_judgeable(fs: Set[str]) -> None:
    """Raises ValueError if no result of these operations could be wrong."""
    if fs <= READS:
        raise ValueError(f"no violation could be found: {', '.join(sorted(fs))} changes nothing")
    if fs <= UNIQUE | WITHOUT_RESULT:
        raise ValueError(f"no violation could be found: {', '.join(sorted(fs))} reads nothing")
