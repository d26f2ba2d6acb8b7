"""The steps towards a finding, for its script and its report. They only come from the history."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import DUMP, EXECUTE, OPERATIONS, PROBE
from stormcellar.checkers.history import NEMESIS, Op, OpPair, pair
from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.core.interfaces.fault import OwnFault, is_healed_at_once
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.step_failures import STEP_FAULTS, Failpoint
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.signature import failpoint_event
from stormcellar.harness.one_run.report.counterexample import counterexamples
from stormcellar.harness.servers.executors.single_node import history as events
from stormcellar.harness.servers.reproducer import faults
from stormcellar.harness.servers.reproducer.course import Course, end_of, executed_in
from stormcellar.harness.servers.reproducer.expectation import Expectation
from stormcellar.harness.servers.reproducer.markdown import ReportStep, code
from stormcellar.harness.servers.reproducer.nodes import ShellNodes
from stormcellar.harness.servers.reproducer.requests import MUST_WORK, SEND, Demand, Requests
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

REQUESTS_MAX: Final = 40
KEYLESS_MAX: Final = 5
SCRIPTED_MAX: Final = 300
"""A script sends at most this many of a round's modelled operations."""
PACED_MIN_S: Final = 2.0
ARM: Final = "arm_failpoint"
UNCONDITIONAL: Final = ("add", "write")
"""The modelled operations whose success does not depend on the order of the requests."""

_Placed = tuple[float, ReportStep]
"""A step with its time in the history."""


def client_operations(history: Sequence[Op]) -> list[OpPair]:
    return [each for each in pair(history) if each.process != NEMESIS]


def relevant(operations: Sequence[OpPair], violation: Verdict | None) -> list[OpPair]:
    """Those of the failed namespace, all of a short run, those of the counterexample with others on its keys
    if they are few, or else the last ones before the violation. An operation without a key, such as a
    compaction, may concern all keys, so the last few of each kind stay, too."""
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
    if len(earlier) <= REQUESTS_MAX:
        return earlier
    kinds = {each.f for each in earlier if each.start in starts}
    for kind in {each.f for each in earlier} - kinds:
        keyless = [
            each.start for each in earlier if (each.f, each.key) == (kind, None) and each.outcome != "fail"
        ]
        starts.update(keyless[-KEYLESS_MAX:])
    chosen = [each for each in earlier if each.key in keys or each.start in starts]
    return chosen if len(chosen) <= REQUESTS_MAX else [each for each in earlier if each.start in starts]


def _when(begun_s: float, done_s: float, shown: Sequence[OpPair]) -> str:
    """A fault is listed at its end. But one such as a graceful restart takes seconds, so it may already have
    caused the responses to earlier steps."""
    if any(begun_s < each.invoke.time / 1e9 < done_s for each in shown):
        return f"From {begun_s:.2f} to {done_s:.2f} s, during the last requests above,"
    return f"At {done_s:.2f} s,"


def _before_first_response(step: ReportStep, down_s: float, done_s: float, shown: Sequence[OpPair]) -> float:
    """The time of a healing. A restarted node may respond long before the harness sees it serve."""
    served = [each for each in shown if each.outcome == "ok" and each.server in step.starts]
    return min([done_s, *[each.invoke.time / 1e9 for each in served if each.invoke.time / 1e9 > down_s]])


class ReportSteps:
    """The writer of the steps that lead up to the checks of an expectation."""

    def __init__(
        self,
        plan: Plan,
        nodes: ShellNodes,
        requests: Requests,
        expectation: Expectation,
        course: Course | None = None,
    ) -> None:
        """Without a `course`, the steps are only for reading."""
        self._plan = plan
        self._nodes = nodes
        self._requests = requests
        self._expectation = expectation
        self._is_for_script = course is not None
        self._course = course or Course(math.inf, -math.inf)
        self._has_demands = False
        """Whether any request before the trigger must succeed."""
        self._tracings: list[tuple[float, str, str]] = []
        """The time, the node and the command of each failpoint."""

    def for_script(self, operations: Sequence[OpPair]) -> list[OpPair]:
        """Those operations of a round that a script needs for the expectation."""
        expectation = self._expectation
        chosen = [each for each in operations if each.invoke.time / 1e9 <= expectation.end_s]
        if expectation.key is not None:
            chosen = [each for each in chosen if each.key in (expectation.key, None)]
        if self._plan.namespaces:
            return [each for each in chosen if each.f == EXECUTE]
        if expectation.counts_elements:
            chosen = [each for each in chosen if each.outcome == "ok" and not self._requests.is_read(each)]
        return chosen[:: math.ceil(len(chosen) / SCRIPTED_MAX) or 1]

    def of_round(
        self, history: Sequence[Op], entries: Sequence[FaultEntry], shown: Sequence[OpPair]
    ) -> list[ReportStep]:
        placed = [(-1.0, step) for step in (_start(self._plan.nodes), *self._requests.set_up())]
        placed += [*self._faults(history, entries, shown), *self._strikes(entries)]
        placed += self._of_clients(shown, is_timed=True)
        return self._in_order(_paced(placed, entries) if self._is_for_script else placed)

    def in_sequence(self, history: Sequence[Op]) -> list[ReportStep]:
        """The steps of a history in which nothing overlaps."""
        operations = client_operations(history)
        if self._expectation.key is not None:  # its checks have the reads that matter
            operations = [each for each in operations if not self._is_modelled_read(each)]
        return self._in_order([*self._of_nemesis(history), *self._of_clients(operations, is_timed=False)])

    def _is_modelled_read(self, operation: OpPair) -> bool:
        return operation.f not in OPERATIONS and self._requests.is_read(operation)

    def _in_order(self, placed: list[_Placed]) -> list[ReportStep]:
        """Adds the checks, ends with the last one, and has strace watch the start before the failpoint."""
        end_s = self._expectation.end_s
        placed = [*self._trigger(placed), *placed, *self._expectation.checks]
        placed = sorted([each for each in placed if each[0] <= end_s], key=lambda each: each[0])
        for at_s, node, command in self._tracings[:1]:
            starts = [at for at, each in enumerate(placed) if node in each[1].starts and each[0] <= at_s]
            if command and starts and at_s <= end_s:
                placed.insert(starts[-1], (at_s, ReportStep("", [command])))
        return [step for _, step in placed]

    def _trigger(self, placed: Sequence[_Placed]) -> list[_Placed]:
        """It comes after the first start and the set-up, unless there is nothing else. If no recorded request
        shows that the server works until then, the probe does."""
        at_s, expectation = self._course.trigger_s, self._expectation
        if at_s == math.inf:
            return []
        later = [at for at, step in placed if step.text == SEND or step.event]
        if self._course.includes_start:
            later = []
        at_s = max(at_s, min(later, default=-math.inf))
        commands = [shlex.join(["reach_trigger", *expectation.precondition])]
        if later and expectation.is_watching and not self._has_demands:
            commands.insert(0, f"probe first & {Demand.SUCCESS}")
        return [(at_s, ReportStep("", commands))]

    def _of_clients(self, operations: Sequence[OpPair], is_timed: bool) -> Iterator[_Placed]:
        expectation = self._expectation
        for operation in operations:
            op, is_checked = operation.invoke, operation.key == expectation.key
            if not (self._plan.namespaces and op.f in OPERATIONS):
                is_counted = is_checked and expectation.counts_elements and op.f == "add"
                is_certain = operation.outcome == "ok" and op.f in UNCONDITIONAL
                demand = self._demand(operation, Demand.SUCCESS if is_certain else Demand.NOTHING)
                yield (
                    op.time / 1e9,
                    self._requests.operation(operation, self._plan, demand, is_counted, is_timed),
                )
            else:
                yield from self._of_batch(operation, is_checked, is_checked or is_timed)

    def _of_batch(self, batch: OpPair, is_checked: bool, has_refusals: bool) -> Iterator[_Placed]:
        """A fatal command comes at the time of its failure, and so after those that were acknowledged."""
        executed, at_s = executed_in(batch), batch.invoke.time / 1e9
        is_fatal = batch.start in self._course.fatal
        if is_fatal:
            outcomes = [each.outcome for each in executed]
            executed = executed[: outcomes.index("internal") + 1] if "internal" in outcomes else executed
        for count, each in enumerate(executed, 1):
            if is_fatal and count == len(executed):
                at_s, demand = end_of(batch), Demand.RESPONSE
            elif each.outcome == "ok":
                demand = self._demand(batch, Demand.SUCCESS, is_checked)
            elif each.outcome == "refused" and self._course.demands_refusals:
                demand = self._demand(batch, Demand.REFUSAL)
            else:
                demand = Demand.NOTHING
            if has_refusals or each.outcome != "refused":  # the others only fill the files
                yield at_s, self._requests.command(batch.key or "", each, batch.invoke.node, demand)

    def _demand(self, operation: OpPair, recorded: Demand, is_checked: bool = False) -> Demand:
        """After the trigger or a fault, a request only needs its outcome if its data are compared."""
        course = self._course
        is_early = operation.invoke.time / 1e9 < course.trigger_s or course.trigger_s == -math.inf
        if is_early and end_of(operation) <= course.calm_until_s:
            self._has_demands |= recorded is Demand.SUCCESS and course.trigger_s > -math.inf
            return recorded
        return recorded if is_checked else Demand.NOTHING

    def _faults(
        self, history: Sequence[Op], entries: Sequence[FaultEntry], shown: Sequence[OpPair]
    ) -> Iterator[_Placed]:
        """Leaves out the faults that were skipped, and the healings that had nothing to heal."""
        entries = [entry for entry in entries if not entry.skipped and entry.fault not in STEP_FAULTS]
        for op in history:
            if op.process != NEMESIS:
                continue
            at_s = op.time / 1e9
            for entry in entries:
                if at_s == (entry.intended_s if entry.applied_s is None else entry.applied_s):
                    when = _when(entry.intended_s, at_s, shown)
                    yield from ((at_s, step) for step in self._beginning(when, op, entry))
                elif at_s == entry.healed_s:
                    for step in self._healing(_when(at_s, at_s, ()), op, entry):
                        yield _before_first_response(step, entry.applied_s or at_s, at_s, shown), step

    def _beginning(self, when: str, op: Op, entry: FaultEntry) -> list[ReportStep]:
        if own := self._own_fault(entry):
            steps = self._own_steps(when, own.method, replace(op, value=entry.value), bool(entry.observed))
            return [step._replace(event=own.name) for step in steps]
        done = replace(op, error=op.error or (entry.applied_s is None and entry.error))
        return [faults.fault_step(when, done, entry, self._nodes)]

    def _healing(self, when: str, op: Op, entry: FaultEntry) -> list[ReportStep]:
        of_entry = replace(op, value=entry.value, error=None)
        if own := self._own_fault(entry):
            steps = self._own_steps(when, own.undo, of_entry, must_work=False) if own.undo else []
            names = faults.nodes_of(of_entry, self._nodes)
            return [*steps, _start(names)] if names and (own.exits or own.controls_nodes) else steps
        if entry.f == "partition":
            cut = entry.value if isinstance(entry.value, dict) else {}
            rules = faults.firewall_rules(cut.get("grudge", {}), "-D", self._nodes, cut.get("ports", ()))
            return [ReportStep(f"{when} heal the partition.", rules)]
        return [
            faults.fault_step(when, of_entry if op.f in (*faults.STARTS, "resume") else op, None, self._nodes)
        ]

    def _own_fault(self, entry: FaultEntry) -> OwnFault | None:
        return next((fault for fault in self._plan.own_faults if fault.name == entry.fault), None)

    def _own_steps(self, when: str, method: str, op: Op, must_work: bool) -> list[ReportStep]:
        text, suffix = f"{when} carry out {code(method)}.", MUST_WORK if must_work else ""
        names = faults.nodes_of(op, self._nodes) or [""]
        return [self._requests.of_system(text, method, name, suffix) for name in names]

    def _strikes(self, entries: Sequence[FaultEntry]) -> Iterator[_Placed]:
        for entry in entries:
            for each in entry.strikes:
                failpoint = Failpoint("work", each.failure, each.step)
                step = self._armed(each.at_s, each.node, failpoint, each.held_s)
                if tools := faults.TOOLS.get(entry.fault):
                    step = step._replace(text=f"{step.text} {tools}", obstacle="it needs a power failure")
                yield entry.intended_s, step
                yield each.at_s, ReportStep("", ["await_failpoint", *_start([each.node]).commands])

    def _of_nemesis(self, history: Sequence[Op]) -> Iterator[_Placed]:
        """The last operation is left out, because it only removes the node."""
        invocations = [op for op in history if op.process == NEMESIS][::2]
        node, previous, is_armed = self._plan.nodes[0], "", False
        for op, following in pairwise(invocations):
            at_s = op.time / 1e9
            if op.f == events.ARM:
                is_armed = True
                strikes_s = following.time / 1e9 if following.f == events.START else at_s
                yield at_s, self._armed(strikes_s, node, events.failpoint_of(op))
            elif op.f == events.EVICT:
                text = "The pages that the failed sync has not written leave the cache, and so are lost."
                yield at_s, ReportStep(text, obstacle="strace cannot lose the pages of a failed sync")
            elif op.f == events.SET_UP:
                yield from ((at_s, step) for step in self._requests.set_up())
            elif op.f == events.TASK:
                text = f"Carry out {code(op.value['method'])}."
                yield at_s, self._requests.of_system(text, op.value["method"], suffix="&& sleep 0.3")
            elif (previous, op.f) != (events.SHUT_DOWN, events.KILL):
                if is_armed and op.f == events.KILL:
                    is_armed = False
                    yield at_s, ReportStep("", ["await_failpoint"])
                if step := faults.of_processes(op, [node]):
                    yield at_s, step._replace(event="") if self._tracings else step
            previous = op.f

    def _armed(
        self, strikes_s: float, node: str, failpoint: Failpoint, held_s: float | None = None
    ) -> ReportStep:
        failure, step = failpoint.failure, failpoint.step
        order = faults.strike_in_words(node, failure, step, held_s)
        if failpoint.after:
            order += f", when that follows {faults.step_in_words(failpoint.after)}"
        if failpoint.nth > 1:
            order += f" (occurrence {failpoint.nth})"
        command = faults.tracing(node, failure, step, failpoint.nth, held_s)
        obstacle = "" if command else f"strace cannot inject {failure} at {step}"
        if self._tracings:
            obstacle = "it needs more than one failpoint"
        self._tracings.append((strikes_s, node, command))
        event = failpoint_event(failure, step)
        return ReportStep(f"During the next steps, {order}.", [ARM], event, obstacle)


def _paced(placed: Sequence[_Placed], entries: Sequence[FaultEntry]) -> list[_Placed]:
    """Lets each long fault last as long as it did, because the other nodes may need that time to react."""
    held = [entry for entry in entries if not is_healed_at_once(entry.value)]
    spans = [
        (entry.applied_s, entry.healed_s)
        for entry in held
        if entry.applied_s is not None and entry.healed_s is not None and entry.fault not in STEP_FAULTS
    ]
    spans = [(start_s, end_s) for start_s, end_s in spans if end_s - start_s >= PACED_MIN_S]
    paced, began_s, waited_s = list[_Placed](), math.inf, 0
    for at_s, step in sorted(placed, key=lambda each: each[0]):
        if (
            any(start_s < at_s <= end_s for start_s, end_s in spans)
            and at_s - began_s >= waited_s + PACED_MIN_S
        ):
            waited_s = math.ceil(at_s - began_s)
            paced.append(
                (at_s, ReportStep(step.text, [f"wait_until {waited_s}  # seconds after that fault"]))
            )
        paced.append((at_s, step))
        if step.event and any(start_s == at_s for start_s, _ in spans):
            began_s, waited_s = at_s, 0
            paced.append((at_s, ReportStep("", ["note_time"])))
    return paced


def _start(names: Sequence[str]) -> ReportStep:
    return ReportStep("", [shlex.join(["start_nodes", *names])], starts=tuple(names))
