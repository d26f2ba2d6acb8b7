"""The numbered steps of a bug report. They only come from what the run has recorded."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Sequence
from typing import Final

import msgspec

from stormcellar.checkers.dumps.records import DUMP, EXECUTE, OPERATIONS, PROBE, Executed
from stormcellar.checkers.history import NEMESIS, Op, OpPair, pair
from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.step_failures import STEP_FAULTS
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.report.counterexample import counterexamples
from stormcellar.harness.servers.executors.single_node import history as events
from stormcellar.harness.servers.reproducer import faults
from stormcellar.harness.servers.reproducer.markdown import ReportStep, code
from stormcellar.harness.servers.reproducer.nodes import ShellNodes, variable
from stormcellar.harness.servers.reproducer.requests import Requests
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

REQUESTS_MAX: Final = 40
SEND: Final = "Send these requests."
SET_UP: Final = "Prepare the system for its clients."
IMPLIED: Final = ((events.SHUT_DOWN, events.KILL), (events.ARM, events.START))
"""The step for the first operation of each pair includes the second one."""


def client_operations(history: Sequence[Op]) -> list[OpPair]:
    return [each for each in pair(history) if each.process != NEMESIS]


def relevant(operations: Sequence[OpPair], violation: Verdict | None) -> list[OpPair]:
    """Those of the failed namespace, all of a short run, those of the counterexample with others on its keys
    if they are few, or else the last ones before the violation."""
    details = violation.details if violation else {}
    operations = [each for each in operations if each.f != PROBE]
    earlier = [each for each in operations if each.invoke.time / 1e9 <= details.get("at_s", math.inf)]
    if space := details.get("namespace"):
        return [each for each in earlier if each.key == space and each.f in (EXECUTE, DUMP)]
    example = next(counterexamples(violation), None) if violation else None
    if example is None or not example.steps:
        return earlier[-REQUESTS_MAX:]
    starts, keys = {step.start for step in example.steps}, {step.key for step in example.steps}
    earlier = [each for each in operations if each.start <= max(starts)]
    for chosen in (earlier, [each for each in earlier if each.key in keys]):
        if len(chosen) <= REQUESTS_MAX:
            return chosen
    return [each for each in earlier if each.start in starts]


def _when(begun_s: float, done_s: float, shown: Sequence[OpPair]) -> str:
    """A fault is listed at its end. But one such as a graceful restart takes seconds, so it may already have
    caused the responses to earlier steps."""
    if any(begun_s < each.invoke.time / 1e9 < done_s for each in shown):
        return f"From {begun_s:.2f} to {done_s:.2f} s, during the last requests above,"
    return f"At {done_s:.2f} s,"


class ReportSteps:
    """The writer of a bug report's steps."""

    def __init__(self, plan: Plan, nodes: ShellNodes, requests: Requests) -> None:
        self._plan = plan
        self._nodes = nodes
        self._requests = requests

    def of_round(
        self, history: Sequence[Op], entries: Sequence[FaultEntry], shown: Sequence[OpPair]
    ) -> list[ReportStep]:
        timed = [*self._faults(history, entries, shown), *self._strikes(entries)]
        timed += [(each.invoke.time / 1e9, step) for each in shown for step in self._request(each)]
        steps = [ReportStep(f"Start {', '.join(self._plan.nodes)}.", self._nodes.start(self._plan.nodes))]
        steps += self._set_up()
        for _, step in sorted(timed, key=lambda each: each[0]):
            if step != steps[-1] or step.text == SEND:  # dumps are repeated until the replicas agree
                steps.append(step)
        return steps

    def in_sequence(self, history: Sequence[Op], spaces: Collection[str | None]) -> list[ReportStep]:
        """The steps of a history in which nothing overlaps. Only the dumps of these `spaces` are shown."""
        placed = list(self._of_nemesis(history))
        for operation in client_operations(history):
            if operation.f != DUMP or (operation.key in spaces and operation.outcome == "ok"):
                placed += [(operation.start, step) for step in self._request(operation, is_timed=False)]
        return [step for _, step in sorted(placed, key=lambda each: each[0])]

    def health_check(self) -> ReportStep:
        text = "Check whether each node still runs, and whether it serves requests."
        return ReportStep(text, self._requests.health_checks())

    def _set_up(self) -> list[ReportStep]:
        commands = self._requests.set_up()
        return [ReportStep(SET_UP, commands)] if commands else []

    def _dump(self, space: str) -> ReportStep:
        return ReportStep(f"Look at the contents of {code(space)}.", self._requests.dump(space))

    def _request(self, operation: OpPair, is_timed: bool = True) -> Iterator[ReportStep]:
        space, done = operation.key or "", operation.completion
        if not (self._plan.namespaces and operation.f in OPERATIONS):
            yield ReportStep(SEND, [self._requests.operation(operation, is_timed)])
        elif operation.f == DUMP:
            yield self._dump(space)
        elif done and isinstance(done.value, list) and done.value:
            executed = msgspec.convert(done.value, list[Executed])
            yield ReportStep(SEND, self._requests.commands(space, executed, operation.invoke.node))

    def _faults(
        self, history: Sequence[Op], entries: Sequence[FaultEntry], shown: Sequence[OpPair]
    ) -> Iterator[tuple[float, ReportStep]]:
        """Leaves out the faults that were skipped, and the healings that had nothing to heal."""
        own = {fault.name: fault for fault in self._plan.own_faults}
        entries = [entry for entry in entries if not entry.skipped]
        for op in history:
            if op.process != NEMESIS:
                continue
            at_s = op.time / 1e9
            for entry in entries:
                begins = at_s == (entry.intended_s if entry.applied_s is None else entry.applied_s)
                if not (begins or at_s == entry.healed_s) or (begins and entry.fault in STEP_FAULTS):
                    continue
                when = _when(entry.intended_s if begins else at_s, at_s, shown)
                of_entry = msgspec.structs.replace(op, value=entry.value)
                names = faults.nodes_of(of_entry, self._nodes)
                if entry.fault in own:
                    if method := own[entry.fault].method if begins else own[entry.fault].undo:
                        commands = [self._requests.of_system(method, name) for name in names or [""]]
                        yield at_s, ReportStep(f"{when} carry out {code(method)}.", commands)
                elif begins:
                    done = msgspec.structs.replace(
                        op, error=op.error or (entry.applied_s is None and entry.error)
                    )
                    yield at_s, faults.fault_step(when, done, entry, self._nodes)
                elif entry.f == "partition":
                    grudge = entry.value.get("grudge", {}) if isinstance(entry.value, dict) else {}
                    rules = faults.firewall_rules(grudge, "-D", self._nodes)
                    yield at_s, ReportStep(f"{when} heal the partition.", rules)
                elif entry.fault not in STEP_FAULTS:
                    healing = of_entry if op.f in ("start", "resume") else op
                    yield at_s, faults.fault_step(when, healing, None, self._nodes)

    def _strikes(self, entries: Sequence[FaultEntry]) -> Iterator[tuple[float, ReportStep]]:
        for entry in entries:
            for each in entry.strikes:
                order = faults.strike_in_words(each.node, each.failure, each.step, each.held_s)
                sentences = [f"At {each.at_s:.2f} s, {order}."]
                if strace := faults.strace_for(each.failure, each.step, held_s=each.held_s or 1.0):
                    sentences.append(f"For that, attach {code(_attached(strace, each.node))} beforehand.")
                sentences += [faults.advice_for(each.failure, each.step), faults.TOOLS.get(entry.fault, "")]
                sentences.append("Start the node again if it has exited.")
                yield each.at_s, ReportStep(" ".join(filter(None, sentences)))

    def _of_nemesis(self, history: Sequence[Op]) -> Iterator[tuple[int, ReportStep]]:
        """Each step with its position. The last operation is left out, because it only removes the node."""
        invocations = [(position, op) for position, op in enumerate(history) if op.process == NEMESIS][::2]
        previous = ""
        for position, op in invocations[:-1]:
            if (previous, op.f) not in IMPLIED:
                yield from ((position, step) for step in self._of_node(op))
            previous = op.f

    def _of_node(self, op: Op) -> list[ReportStep]:
        node = self._plan.nodes[:1]
        match op.f:
            case events.START:
                return [ReportStep("Start the server.", self._nodes.start(node))]
            case events.SHUT_DOWN:
                return [ReportStep("Stop the server gracefully.", self._nodes.signal(node, "TERM"))]
            case events.KILL:
                return [ReportStep("Kill the server, if it still runs.", self._nodes.signal(node, "9"))]
            case events.SET_UP:
                return self._set_up()
            case events.TASK:
                return [ReportStep(SEND, [self._requests.of_system(op.value["method"]), "sleep 0.5"])]
            case events.ARM:
                return [self._armed(op)]
        return []

    def _armed(self, op: Op) -> ReportStep:
        strike, node = events.failpoint_of(op), self._nodes.by_name[self._plan.nodes[0]]
        order = faults.strike_in_words("the server", strike.failure, strike.step)
        if strike.after:
            order += f", when that follows {faults.step_in_words(strike.after)}"
        if strike.nth > 1:
            order += f" (occurrence {strike.nth})"
        paths = [f"{node.home}/{path}" for path in op.value["paths"]]
        strace = faults.strace_for(strike.failure, strike.step, strike.nth, paths)
        advice = faults.advice_for(strike.failure, strike.step)
        if strike.phase in ("first start", "recovery"):
            commands = self._nodes.start([node.name], strace and f"{strace} -D")
            return ReportStep(f"**Start the server. While it starts, {order}.** {advice}", commands)
        commands = [f"{_attached(strace, node.name)} & sleep 1"] if strace else []
        return ReportStep(f"**During the next step, {order}.** {advice}", commands)


def _attached(strace: str, node: str) -> str:
    return f'{strace} -p "${{{variable(node)}# }}"'
