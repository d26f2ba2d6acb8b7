"""A `Scenario` as a workload."""

from __future__ import annotations

import inspect
import threading
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from operator import eq
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import Incident, Op, pair
from stormcellar.checkers.op_errors import DECLINED_PREFIX, ErrorKind, kind_of
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.core.generators import any_of, each_node, on_threads, phases, sequence
from stormcellar.harness.core.generators.final import SILENCE_NS, AskAll, Later
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import fork, uniform_int
from stormcellar.harness.core.interfaces.calls import Refused
from stormcellar.harness.core.interfaces.workload import OnClient, Target, Watcher, Workload
from stormcellar.harness.definitions.database.function_session import service_values
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.scenario.abbreviations import abbreviated
from stormcellar.harness.definitions.scenario.declarations import (
    STEPS,
    Declared,
    Scenario,
    check_parameters,
    class_of,
    declarations,
    marked_methods,
)
from stormcellar.harness.definitions.scenario.generators import (
    CHOICES_OF,
    CLIENT_OF,
    Operations,
    UntilTrue,
    earlier_of,
    is_unanswered,
)
from stormcellar.harness.definitions.scenario.history import Journal
from stormcellar.harness.definitions.scenario.performer import Context, MethodCall, Performer
from stormcellar.harness.definitions.scenario.rules import FirstBroken, Rules
from stormcellar.harness.definitions.scenario.set_up import run_step
from stormcellar.harness.definitions.scenario.snapshots import Snapshot

Perform = Callable[[MethodCall, Node, Context], Any]
"""A function such as `Performer.call`."""

RESULT_BYTES_MAX: Final = 1000
"""The history has an abbreviation of a larger result. Rules get the result itself."""
FINAL_IDS: Final = 1_000_000
"""Is added to the ids of the final reads, because the quiet phase continues with the ordinary ids."""
_creating = threading.Lock()


class ScenarioWorkload(Workload):
    """Unlike other workloads it has state: the scenario's instance and the journal. Both live in the process
    of the clients, so everything that the checker needs is written into the history.

    `remote` carries out the methods if they run inside the nodes. With `only_rules`, another workload has the
    operations."""

    functions: Mapping[str, Callable[..., Any]] | None = {}
    repeats_final = False
    result_bytes_max = RESULT_BYTES_MAX
    how_to_read = "add an @invariant or an @eventually rule, or mark a read with @operation(reads=True)"

    def __init__(
        self,
        scenario: Scenario | type[Scenario],
        concurrency: int,
        nodes: Sequence[str],
        remote: Perform | None = None,
        only_rules: bool = False,
    ) -> None:
        """Raises ValueError."""
        self.name = class_of(scenario).__name__
        self._scenario = scenario
        if only_rules:
            marked = marked_methods(class_of(scenario))
            self._methods = {name: each for name, each in marked.items() if each.kind != "operation"}
        else:
            self._methods = declarations(scenario)
        self._declared = {name: each for name, each in self._methods.items() if each.kind not in STEPS}
        """The operations and the rules."""
        if remote is not None and (of_clients := self._steps("set_up_client")):
            raise ValueError(
                f"{self.name}.{of_clients[0]} is marked with @set_up_client, but {self.name} lives inside "
                "the nodes, so a crash would erase what it has prepared; do that work in the constructor"
            )
        self._concurrency = concurrency
        self._nodes = tuple(nodes)
        self._remote = remote
        self._own: Performer | None = None
        self._saved = Snapshot(())
        self._journal = Journal()
        self._incidents: dict[int | str, list[Incident]] = {}
        """Those of each process' current operation."""
        self.declared_operations = tuple(
            [name for name, it in self._declared.items() if it.kind == "operation"]
        )
        waits_s = [each.within_s + 2 * each.holds_for_s for each in self._declared.values() if each.within_s]
        self.final_s = 4 * SILENCE_NS / 1e9 + sum(waits_s)

    @property
    def declared(self) -> Mapping[str, Declared]:
        """The operations and the rules."""
        return self._declared

    def check_names(self, of_service: Collection[str]) -> None:
        check_parameters(self._methods, of_service)

    async def set_up(self, on_client: OnClient) -> None:
        """The steps run one after the other, because a race between them would not be a finding."""
        steps = [(0, name) for name in self._steps("set_up")]
        steps += [
            (client, name) for client in range(self._concurrency) for name in self._steps("set_up_client")
        ]
        for client, name in steps:
            whose = f" of client {client}" if self._methods[name].kind == "set_up_client" else ""
            call = partial(self._call, MethodCall(name, name, client, {}, is_final=True))
            await run_step(f"the set-up step {self.name}.{name}{whose}", call, partial(on_client, client))

    def _steps(self, kind: str) -> list[str]:
        return [name for name, each in self._methods.items() if each.kind == kind]

    def generator(self, seed: int) -> Generator:
        """The ids differ between seeds, because the random choices of an operation depend on its id alone."""
        return Operations(self._declared, seed, 1000 * (10 + uniform_int(fork(seed, "ids"), 890)))

    def final_generator(self, history: Sequence[Op]) -> Generator:
        """Finishes the retries, waits for the `eventually` rules, and then reads everything once more."""
        rules = {name: each for name, each in self._declared.items() if each.kind == "eventually"}
        waits = [
            UntilTrue(name, round((each.within_s + self.held_up_s) * 1e9), round(each.holds_for_s * 1e9))
            for name, each in rules.items()
        ]
        waiting = each_node(any_of(*waits)) if waits else sequence()
        retry = partial(AskAll, is_settled=_is_answered)
        read = partial(AskAll, is_settled=_is_evaluated, backs_off=True)
        if not self._steps("set_up_client"):
            reads = Later(lambda: each_node(read(list(self._final_reads(history)))))
            return phases(retry(self._unfinished(history)), waiting, reads)

        # Each client has a login of its own, so no other one can repeat its requests or read its results.
        owners = {
            op.key: (int(op.process) % self._concurrency, (op.value or {}).get(CLIENT_OF))
            for op in history
            if op.type == "invoke" and op.key is not None
        }

        def by_owners(ask: Callable[[list[Op]], Generator], ops: Callable[[int], Iterable[Op]]) -> Generator:
            clients = range(self._concurrency)
            return any_of(*[on_threads(partial(eq, each), ask(list(ops(each)))) for each in clients])

        def read_all() -> Generator:
            reads = list(self._final_reads(history, owners))
            own: dict[int, list[Op]] = {}
            for op in [op for op in reads if op.value]:
                client, other = owners[next(iter(op.value.values()))]
                value = op.value if other is None else op.value | {CLIENT_OF: other}
                own.setdefault(client, []).append(replace(op, value=value))
            return phases(
                by_owners(read, lambda client: own.get(client, ())),
                each_node(read([op for op in reads if not op.value])),
            )

        unfinished = self._unfinished(history)
        retries = by_owners(retry, lambda each: [op for op in unfinished if owners[op.key or ""][0] == each])
        return phases(retries, waiting, Later(read_all))

    def _unfinished(self, history: Sequence[Op]) -> list[Op]:
        last = {each.key: each for each in pair(history) if self._declared[each.f].retry}
        return [
            Op(f=each.f, key=each.key, value=each.invoke.value, final=True)
            for each in last.values()
            if each.completion is None or is_unanswered(each.completion)
        ]

    def _final_reads(self, history: Sequence[Op], owners: Mapping[str, Any] = {}) -> Iterator[Op]:
        """The invariants, and each read: once, or once for every result that it can get. A read gets no
        results of different `owners` together."""
        by_owner: dict[object, list[Op]] = {}
        for op in history:
            if op.type == "ok" and op.key is not None:
                by_owner.setdefault(owners.get(op.key), []).append(op)
        id = FINAL_IDS + max([int(op.key) for op in history if op.key and op.key.isdecimal()], default=0)
        for name, declared in self._declared.items():
            if declared.kind == "invariant":
                yield Op(f=name, final=True)
            elif declared.kind == "operation" and declared.reads:
                sources = declared.earlier.values()
                results = [
                    earlier
                    for ops in by_owner.values()
                    for earlier in zip(*[[op.key for op in ops if op.f == f] for f in sources], strict=False)
                ]
                for earlier in results if sources else [()]:
                    value = dict(zip(declared.earlier, earlier, strict=True)) or None
                    yield Op(f=name, key=str(id := id + 1), value=value, final=True)

    def checkers(self) -> list[Checker]:
        return [Rules(self._declared, self._nodes)]

    def broken_after(self, history: Sequence[Op], quiet: Sequence[Op]) -> Verdict | None:
        rules = Rules(self._declared, self._nodes)
        if not any(op.type in ("fail", "info") for op in (*[op for op in history if op.final], *quiet)):
            return None
        found = rules.check([*history, *quiet])
        is_new = found.status is Status.INVALID and rules.check(list(history)).status is not Status.INVALID
        return found if is_new else None

    def stream(self) -> Watcher:
        return FirstBroken(self._declared)

    def is_read_only(self, op: Op) -> bool:
        return self._declared[op.f].reads

    def reads_everything(self, op: Op) -> bool:
        return self.is_read_only(op)

    async def perform(self, op: Op, node: Target) -> Any:
        client, journal = int(op.process) % self._concurrency, self._journal
        if op.key is not None:
            journal.begin(op.f, op.key, client, op.node or "")
        earlier = {}
        for parameter, id in earlier_of(op).items():
            if id not in journal.operations or journal.operations[id].outcome != "ok":  # in a shrunk run
                raise Refused(f"{DECLINED_PREFIX}not sent, because operation {id} has no result")
            earlier[parameter] = journal.operations[id].result
        incidents = self._incidents[op.process] = []
        alike = (op.value or {}).get(CHOICES_OF, ""), (op.value or {}).get(CLIENT_OF)
        request = MethodCall(op.f, op.key or "", client, earlier, op.final is True, *alike)
        try:
            return await node.run(partial(self._call_method, request, incidents))
        except Refused as refusal:
            raise Refused(f"{DECLINED_PREFIX}{str(refusal) or 'no reason given'}") from None

    def _call_method(self, request: MethodCall, incidents: list[Incident], node: Node) -> Any:
        """Runs in a client's thread, and returns the value of the completion or an awaitable of it."""
        journal, chosen = self._journal, []

        def note(**changes: Any) -> None:
            if request.id:
                journal.update(journal.operations[request.id], **changes)

        def note_choice(value: Any) -> None:
            chosen.append(value)
            note(random=tuple(chosen))

        def value_of(result: Any) -> dict[str, Any]:
            note(result=result)
            return {} if result is None else {"result": _for_history(result, self.result_bytes_max)}

        async def later(result: Awaitable[Any]) -> dict[str, Any]:
            return value_of(await result)

        result = self._call(request, node, Context(journal.since_now(), note_choice, incidents.append))
        return later(result) if inspect.isawaitable(result) else value_of(result)

    def _call(self, request: MethodCall, node: Node, context: Context) -> Any:
        """Adds the nodes and placeholders that the method asks for."""
        if asked := self._methods[request.name].of_service:
            values = service_values.get()()
            request = request._replace(given={**request.given, **{name: values[name] for name in asked}})
        return (self._remote or self._performer().call)(request, node, context)

    def _performer(self) -> Performer:
        """Creates the instance on first use, so that it may hold what cannot be pickled."""
        with _creating:
            if self._own is None:
                self._own = Performer(
                    self._scenario() if isinstance(self._scenario, type) else self._scenario
                )
            return self._own

    def scenario(self) -> object:
        return self._performer().scenario

    def save(self) -> None:
        if self._remote is None:
            self._saved = self._performer().snapshot()

    def restore(self) -> None:
        self._saved.restore()
        self._journal, self._incidents = Journal(), {}

    def completed(self, op: Op) -> Op:
        """Adds the incidents, the number of the attempt and the random choices to the completion."""
        op = replace(op, incidents=tuple(self._incidents.pop(op.process, ())))
        if op.key is None:
            return replace(op, value=op.value or None)
        is_retried = self._declared[op.f].retry and is_unanswered(op)
        self._journal.end(op.key, "info" if op.assertion else op.type, op.error, is_retried)
        known = self._journal.operations[op.key]
        value = dict(op.value) if op.type == "ok" else {}
        value |= {"random": _for_history(known.random)} if known.random else {}
        value |= {"attempt": known.attempts} if known.attempts > 1 else {}
        return replace(op, value=value or None)


def _is_answered(event: Op) -> bool:
    return not is_unanswered(event)


def _is_evaluated(event: Op) -> bool:
    """A final read that raises is sent again, because its error may pass. A rule cannot be refused."""
    ends = (ErrorKind.MISTAKE,) if event.key is None else (ErrorKind.MISTAKE, ErrorKind.DECLINED)
    return event.type == "ok" or event.assertion is not None or kind_of(event.error) in ends


def _for_history(value: Any, bytes_max: int = RESULT_BYTES_MAX) -> Any:
    """Returns the value as JSON would give it back, or an abbreviation if that is too large or impossible."""
    try:
        data = msgspec.json.encode(value, enc_hook=abbreviated, order="deterministic")
    except (TypeError, ValueError, RecursionError):
        return abbreviated(value)
    return msgspec.json.decode(data) if len(data) <= bytes_max else abbreviated(value)
