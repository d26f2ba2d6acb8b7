"""The recipe of a finding: all that its script and its report say, read from the files of its run."""

from __future__ import annotations

import shlex
from contextlib import suppress

import msgspec

from stormcellar.checkers.dumps.records import Script, verb_of
from stormcellar.checkers.kinds import causes
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.fault_ledger import ledger
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.servers import read_servers
from stormcellar.harness.core.runner.masking import Masking, passwords_of
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.running_database import RunningDatabase, command_as, name_of
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.holds import last_holds
from stormcellar.harness.one_run.report.server_logs import find_logs
from stormcellar.harness.one_run.server_case import read_rounds
from stormcellar.harness.servers.executors.single_node.format_9 import (
    whole_history,
)
from stormcellar.harness.servers.reproducer.expectation import expectation_of
from stormcellar.harness.servers.reproducer.faults import OF_NETWORK
from stormcellar.harness.servers.reproducer.markdown import ReportStep
from stormcellar.harness.servers.reproducer.nodes import ShellNodes
from stormcellar.harness.servers.reproducer.requests import Requests
from stormcellar.harness.servers.reproducer.steps import ReportSteps, client_operations, relevant


class Recipe:
    """The nodes, the steps and the expectation of the violation with this `cause`. If the run `is_shrunk`,
    its violation may have another name. It calls the description's code, which may raise anything."""

    def __init__(self, run: RunDir, cause: str, definition: Definition, is_shrunk: bool = False) -> None:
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
        self.requests = Requests(self.system, workload, self.nodes)
        violations = {str(name): each for name, each in causes(verdict).items()} if verdict else {}
        self.violation = violations.get(cause)
        if self.violation is None and is_shrunk:
            self.violation = next(iter(violations.values()), None)
        self.holds = last_holds(self.violation, history) if self.violation else ()
        self.operations = client_operations(history)
        self.expectation = expectation_of(self.violation, self.operations, plan, self.requests)
        self._history, self._entries = history, entries
        self.steps = self._steps(for_script=True)
        self.obstacle = self._obstacle()
        """The reason if a script cannot do without Stormcellar."""
        if self.obstacle:
            self.give_up_script(self.obstacle)

    def give_up_script(self, obstacle: str) -> None:
        """Makes the steps those that a reader needs, which are the operations around the violation."""
        self.obstacle, self.steps = obstacle, self._steps(for_script=False)

    @property
    def title(self) -> str:
        """The server, the harm, the last command if they were shrunk, and the last fault."""
        name = name_of(self.system) if isinstance(self.system, Database) else self.plan.system
        events = [step.event for step in self.steps if step.event][-1:]
        if self.violation and self.plan.schedule and "script" in self.violation.details:
            commands = msgspec.convert(self.violation.details["script"], Script).commands
            events[:0] = map(verb_of, commands[-1:])
        title = f"{name}: {self.expectation.harm}"
        return f"{title} after {' and '.join(events)}" if events else title

    def _steps(self, for_script: bool) -> list[ReportStep]:
        writer = ReportSteps(self.plan, self.nodes, self.requests, self.expectation)
        if self.case.is_for_single_node:
            return writer.in_sequence(self._history)
        shown = (
            writer.for_script(self.operations) if for_script else relevant(self.operations, self.violation)
        )
        return writer.of_round(self._history, self._entries, shown)

    def _obstacle(self) -> str:
        if not self.nodes.is_scripted:
            return "the run has not recorded how to start its nodes in a shell"
        if self.nodes.are_apart:
            return "its run had faults of the network"
        if self.case.rereads:
            return "it needs the faults of several rounds"
        return next(filter(None, [self.expectation.obstacle, *[step.obstacle for step in self.steps]]), "")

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
