"""The recipe of a finding: all that its script and its report say, read from the files of its run."""

from __future__ import annotations

import math
import shlex
from contextlib import suppress

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import OPERATIONS
from stormcellar.checkers.history import NEMESIS
from stormcellar.checkers.kinds import causes
from stormcellar.checkers.operations import joined
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS, Namespace
from stormcellar.harness.core.interfaces.fault_ledger import ledger
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.servers import read_servers
from stormcellar.harness.core.runner.masking import Masking, passwords_of
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.running_database import RunningDatabase, command_as, name_of
from stormcellar.harness.one_run.analysis import node_crashes
from stormcellar.harness.one_run.analysis.node_errors import precedes_faults
from stormcellar.harness.one_run.analysis.run_signatures import signature_in
from stormcellar.harness.one_run.analysis.signature import (
    FailedCheck,
    Signature,
    Trigger,
    closest_faults,
    span_of,
)
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.holds import last_holds
from stormcellar.harness.one_run.report.server_logs import find_logs
from stormcellar.harness.one_run.server_case import read_rounds
from stormcellar.harness.servers.executors.single_node.format_9 import (
    whole_history,
)
from stormcellar.harness.servers.executors.single_node.history import START, last_life
from stormcellar.harness.servers.executors.single_node.judge import signature_on_node
from stormcellar.harness.servers.reproducer.baseline import failovers_in
from stormcellar.harness.servers.reproducer.course import (
    Course,
    course_in_sequence,
    course_of_round,
    fatal_batches,
    opening_in,
)
from stormcellar.harness.servers.reproducer.expectation import expectation_of
from stormcellar.harness.servers.reproducer.faults import OF_NETWORK
from stormcellar.harness.servers.reproducer.nodes import ShellNodes
from stormcellar.harness.servers.reproducer.requests import Requests
from stormcellar.harness.servers.reproducer.steps import ReportSteps, client_operations, relevant


class Recipe:
    """The nodes, the steps and the expectation of the violation with this `cause`. If the run `is_shrunk`,
    its violation may have another name. `confirmed` is its signature as far as experiments have shown that,
    and the `witness` is a command that works in an empty namespace. It calls the description's code, which
    may raise anything."""

    def __init__(
        self,
        run: RunDir,
        cause: str,
        definition: Definition,
        is_shrunk: bool = False,
        confirmed: Signature | None = None,
        witness: str = "",
    ) -> None:
        self.run = run
        self.plan = plan = run.read_plan()
        self.case = read_rounds(run.path)
        self.system = definition.create_system(plan.system, plan.set)
        history = whole_history(run, plan.nodes[0])
        workload, requested = catalog.asked_for(plan, definition)
        entries, recorded, verdict = ledger(history, requested), read_servers(run), run.read_verdict()
        are_apart = any(entry.fault in OF_NETWORK and not entry.skipped for entry in entries)
        self.nodes = ShellNodes(plan.nodes, recorded.servers.nodes if recorded else {}, are_apart)
        self.logs = find_logs(run, recorded.samples if recorded else ())
        self.masking = self._learned_masking()
        self.requests = Requests(self.system, workload, self.nodes, self.masking)
        violations = {str(name): each for name, each in causes(verdict).items()} if verdict else {}
        self.violation = violations.get(cause)
        if self.violation is None and is_shrunk:
            self.violation = next(iter(violations.values()), None)
        self.holds = last_holds(self.violation, history) if self.violation else ()
        self.operations = client_operations(history)
        self._history, self._entries, self._witness = history, entries, witness
        self.signature = self._signature(confirmed)
        self._is_strict = True
        self._write_steps()

    def loosen(self) -> bool:
        """Lets the script demand less of what no experiment has confirmed, because a single client may bring
        the symptom about earlier than the recorded run did. Returns whether that has changed any step."""
        before, self._is_strict = self.steps, False
        self._write_steps()
        return self.steps != before and not self.obstacle

    def give_up_script(self, obstacle: str) -> None:
        """Makes the steps those that a reader needs, which are the operations around the violation."""
        writer = ReportSteps(self.plan, self.nodes, self.requests, self.expectation)
        self.obstacle = obstacle
        if self.case.is_for_single_node:
            self.steps = writer.in_sequence(self._history)
        else:
            self.steps = writer.of_round(
                self._history, self._entries, relevant(self.operations, self.violation)
            )

    @property
    def title(self) -> str:
        """The server, the harm and the trigger. Of unconfirmed faults, it has the likeliest ones."""
        name = name_of(self.system) if isinstance(self.system, Database) else self.plan.system
        trigger, place = self.signature.trigger, self.signature.place
        faults = sorted(trigger.faults)
        if self.violation and faults and not (trigger.is_confirmed or self.case.is_for_single_node):
            faults = closest_faults(self._entries, span_of(self.violation))
        title = f"{name}: {self.expectation.harm}"
        if isinstance(place, FailedCheck) and place.file:
            title += f" in {place.file}"
        elif self.violation and self.violation.details.get("function"):
            title += f" in {self.violation.details['function']}"
        if events := [trigger.command, *faults] if trigger.command and trigger.is_confirmed else faults:
            title += f" after {joined(events)}"
        return f"{title} ({self.signature.last_words})" if self.signature.last_words else title

    @property
    def probe(self) -> str:
        """The body of a function whose request any working server completes. It prefers a change, because a
        server that refuses those may still be read. With an argument, it uses another namespace."""
        if looks := self.expectation.looks:
            return f"look {shlex.quote(next(iter(looks)))}"
        requests, node = self.requests, self.plan.nodes[0]
        used = {each.key for each in self.operations}
        first, last, *_ = [
            each for each in map(Namespace.numbered, range(1, len(used) + 3)) if each not in used
        ]
        if command := opening_in(self.operations) or self._witness:
            before, after = [requests.in_shell("execute", (each, command), node) for each in (first, last)]
            if before and after:
                return f"if (($#)); then\n    {before}\n  else\n    {after}\n  fi"
        modelled = [each for each in self.operations if each.f not in OPERATIONS]
        reads = [each.invoke for each in modelled if each.outcome == "ok" and requests.is_read(each)]
        reads += [replace(each.invoke, f="read", value=None) for each in modelled[:1]]
        commands = [requests.reading(each, node) for each in reads[:1]]
        commands += [requests.in_shell("healthy", (), node)]
        if self.plan.namespaces:
            commands += [requests.dump(last, (), node)]
        return next(filter(None, commands), "")

    def _signature(self, confirmed: Signature | None) -> Signature:
        """That of this run, with the confirmed trigger if there is one."""
        if self.violation is None:
            return confirmed or Signature(Cause(""))
        own = signature_in(self.violation, self._history, self._entries)
        if self.case.is_for_single_node:  # its verdicts have no times, and are named after their failpoints
            trigger = signature_on_node(self.violation, self.case.failpoints).trigger
            has_restarted = sum(op.f == START for op in self._history if op.process == NEMESIS) > 2
            own = own.with_trigger(trigger if has_restarted or trigger.is_confirmed else Trigger())
        if confirmed is not None and confirmed.trigger.is_confirmed:
            return own.with_trigger(
                replace(confirmed.trigger, faults=own.trigger.faults & confirmed.trigger.faults)
            )
        return own

    def _write_steps(self) -> None:
        signature = self.signature
        if not self._is_strict and signature.last_words:
            signature = replace(signature, place=None)
        self.expectation = expectation_of(
            self.violation, signature, self.operations, self.plan, self.requests
        )
        writer = ReportSteps(self.plan, self.nodes, self.requests, self.expectation, self._course())
        if self.case.is_for_single_node:
            self.steps = writer.in_sequence(self._history)
        else:
            entries = [each for each in self._entries if each.intended_s <= self._end_s]
            sent = [each for each in self.operations if each.invoke.time / 1e9 <= self._end_s]
            self.steps = writer.of_round(self._history, entries, writer.for_script(sent))
        self.obstacle = self._obstacle()
        """The reason if a script cannot do without Stormcellar."""
        if self.obstacle:
            self.give_up_script(self.obstacle)

    @property
    def _until_s(self) -> float:
        if self.violation is None:
            return math.inf
        return -math.inf if precedes_faults(self.violation) else span_of(self.violation).until_s

    @property
    def _end_s(self) -> float:
        """The steps after a crash could only show other bugs."""
        is_crash = self.violation is not None and self.violation.checker == node_crashes.NAME
        return self._until_s if is_crash and self._is_strict else math.inf

    def _course(self) -> Course:
        trigger, fatal = self.signature.trigger, []
        if self.expectation.is_watching and self.violation:
            sent = [each for each in self.operations if self.expectation.key in (None, each.key)]
            if self.case.is_for_single_node:
                sent = [each for each in sent if each.invoke.time >= last_life(self._history)[0].time]
            is_shrunk = bool(trigger.command) and trigger.is_confirmed
            if is_shrunk or not trigger.faults or self.violation.checker == DUMPS:
                fatal = fatal_batches(
                    sent, "internal" if self.violation.checker == DUMPS else "unknown", is_shrunk
                )
        if self.case.is_for_single_node:
            course = course_in_sequence(self._history, bool(trigger.faults), fatal)
        else:
            course = course_of_round(self._entries, self._until_s, fatal)
        if self._is_strict:
            return course
        if not trigger.is_confirmed and course.trigger_s < math.inf:
            is_named = isinstance(self.signature.place, FailedCheck)  # so it cannot be another bug
            course = Course(calm_until_s=course.calm_until_s, includes_start=is_named)
        return course._replace(demands_refusals=False)

    def _obstacle(self) -> str:
        if not self.nodes.is_scripted:
            return "the run has not recorded how to start its nodes in a shell"
        if self.nodes.are_apart:
            return "its run had faults of the network"
        if self.case.rereads:
            return "it needs the faults of several rounds"
        if any(failover.at_s <= self._until_s for failover in failovers_in(self.run)):
            return "a pass only counts if another node has taken over from the leader"
        obstacles = [self.expectation.obstacle, *[step.obstacle for step in self.steps]]
        if not self.probe:
            obstacles.append(
                "the description's request_in_shell gives no request that shows a working server"
            )
        return next(filter(None, obstacles), "")

    def _learned_masking(self) -> Masking:
        """The recorded setups are masked already, so the description has to tell its secrets again."""
        system, nodes = self.system, list(self.nodes.by_name.values())
        if not isinstance(system, Database):
            return Masking(self.plan.set, is_database=True)
        masking = Masking(self.plan.set, lambda: str(vars(system).get("secret", "")), is_database=True)
        masking.learn(passwords_of(system))
        describe = RunningDatabase(system, nodes).describe
        for node in nodes:
            with suppress(ClusterError):  # containers need no commands
                commands = describe(system.commands, node)
                lines = {name: shlex.join(command_as("root", each)) for name, each in commands.items()}
                variables, files = describe(system.environment, node), describe(system.files, node)
                masking.learn_from(ServerSetup("", lines, dict(variables), dict(files)))
        return masking
