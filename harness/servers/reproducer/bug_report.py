"""The bug report of a finding, in Markdown, for a maintainer who does not have Stormcellar."""

from __future__ import annotations

import re
import shlex
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.checkers.kinds import causes
from stormcellar.checkers.operations import counted
from stormcellar.escape import brief, for_markdown
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.fault_ledger import ledger
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.interfaces.step_failures import STEP_FAULTS
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.node_data import ARCHIVE, ARCHIVE_MIB_MAX, DATA, LEFT_OUT
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.servers import read_servers
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.running_database import RunningDatabase, command_as, name_of
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.server_logs import TimedLog, find_logs
from stormcellar.harness.one_run.server_case import read_rounds
from stormcellar.harness.servers.executors.single_node.files import BEFORE
from stormcellar.harness.servers.executors.single_node.format_9 import (
    SIDES_FILE,
    whole_history,
)
from stormcellar.harness.servers.reproducer.faults import OF_NETWORK
from stormcellar.harness.servers.reproducer.location import DESCRIPTION, REGRESSION_TEST
from stormcellar.harness.servers.reproducer.markdown import ReportStep, block, code, numbered
from stormcellar.harness.servers.reproducer.nodes import ROOT, ShellNodes
from stormcellar.harness.servers.reproducer.requests import Requests
from stormcellar.harness.servers.reproducer.steps import ReportSteps, client_operations, relevant

LINES_MAX: Final = 6
"""Of each log, and of a checker's explanation."""
LINE_CHARS_MAX: Final = 300
ALARMING: Final = re.compile(
    r"(?i)\b(?:warn|wrn|err|fatal|ftl|panic|assert|corrupt|fail|crash)|exception|error"
)
_KEPT: Final = "Each acknowledged element stays in its set, and no other element appears."
EXPECTED: Final = {
    DUMPS: "Data stay the same while no request changes them, all replicas agree once they have caught up, "
    "and no request gets an internal error.",
    "set": _KEPT,
    "set-full": _KEPT,
    "copies": "All replicas have the same contents some time after the last fault.",
    "crashes": "The server does not crash, and starts again after each fault.",
    "recovery": "The server serves requests again once the faults are over.",
    "linearizable": "Each request takes effect at one moment between its start and its response, so a read "
    "sees each write that was acknowledged before it began.",
    "streams": "Each acknowledged message stays at its offset, and all readers see it there exactly once.",
    "watches": "A watch delivers each change after its revision exactly once, and in order.",
}


class Facts(NamedTuple):
    """What only the search knows. If the run `is_shrunk`, the repetitions were those of a larger one."""

    cause: str
    summary: str
    repetitions: int = 0
    repeated: int = 0
    is_shrunk: bool = False
    has_come_back: bool = False
    """Whether the run is itself a second appearance, as that of shrunk commands is."""


def bug_report(run: RunDir, facts: Facts, definition: Definition) -> str:
    """It calls the description's code, whose errors must not cost a search its finding."""
    try:
        parts = list(_Report(run, facts, definition).parts())
    except Exception as error:
        plan = run.read_plan()
        problem = Masking(plan.set).message(repr(error))
        parts = [f"# {for_markdown(facts.cause)}", block([facts.summary]), _frequency(facts)]
        parts += [f"The steps could not be written: {code(problem)}.", *_contents(run.path, plan, False)]
    return "\n\n".join(parts) + "\n"


class _Report:
    """The sections of one bug report."""

    def __init__(self, run: RunDir, facts: Facts, definition: Definition) -> None:
        self._run, self._facts = run, facts
        self._plan = plan = run.read_plan()
        self._case = read_rounds(run.path)
        self._history = whole_history(run, plan.nodes[0])
        self._system = definition.create_system(plan.system, plan.set)
        workload, requested = catalog.asked_for(plan, definition)
        self._entries = ledger(self._history, requested)
        recorded, verdict = read_servers(run), run.read_verdict()
        are_apart = any(entry.fault in OF_NETWORK for entry in self._entries)
        self._nodes = ShellNodes(plan.nodes, recorded.servers.nodes if recorded else {}, are_apart)
        self._logs = find_logs(run, recorded.samples if recorded else ())
        self._masking = self._learned_masking()
        self._requests = Requests(self._system, workload, self._nodes)
        self._steps = ReportSteps(plan, self._nodes, self._requests)
        violations = {str(cause): each for cause, each in causes(verdict).items()} if verdict else {}
        self._violation = violations.get(facts.cause)
        if self._violation is None and facts.is_shrunk:
            self._violation = next(iter(violations.values()), None)

    def parts(self) -> Iterator[str]:
        is_restored = self._case.is_for_single_node
        sections = [self._outcome(), self._set_up(), self._lives() if is_restored else self._round()]
        sections += [self._log_lines(), self._sources(), _contents(self._run.path, self._plan, is_restored)]
        for section in sections:
            yield from map(self._masking.without_known, section)

    def _learned_masking(self) -> Masking:
        """The recorded setups are masked already, so the description has to tell its secrets again."""
        system, nodes = self._system, list(self._nodes.by_name.values())
        if not isinstance(system, Database):
            return Masking(self._plan.set, is_database=True)
        masking = Masking(self._plan.set, lambda: str(vars(system).get("secret", "")), is_database=True)
        describe = RunningDatabase(system, nodes).describe
        for node in nodes:
            with suppress(ClusterError):  # containers need no commands
                commands = describe(system.commands, node)
                lines = {name: shlex.join(command_as("root", each)) for name, each in commands.items()}
                variables, files = describe(system.environment, node), describe(system.files, node)
                masking.learn_from(ServerSetup("", lines, dict(variables), dict(files)))
        return masking

    def _outcome(self) -> Iterator[str]:
        plan, violation = self._plan, self._violation
        name = name_of(self._system) if isinstance(self._system, Database) else plan.system
        checker = self._facts.cause.partition(":")[0]
        yield f"# {for_markdown(name)}: {code(self._facts.cause.removeprefix(f'{DUMPS}: '))}"
        versions = dict.fromkeys(code(each.version) for each in self._nodes.setups.values() if each.version)
        yield f"**Version:** {', '.join(versions) or 'not known'}, with {counted(len(plan.nodes), 'node')}."
        promise = plan.expect or plan.promises.get(plan.levels[0], plan.level)
        if any(op.f == "txn" for op in self._history):
            promise = plan.expect or plan.transactions or promise
        usual = f"The server reports no bug of its own, and its responses fit the model {code(promise)}."
        yield f"**Expected:** {EXPECTED.get(checker, usual)}"
        lines = [violation.summary if violation else self._facts.summary]
        if violation and checker != DUMPS:
            lines += [each for each in violation.details.get("explanation", ()) if str(each) not in lines[0]]
        yield "**What happened:**"
        yield block([self._nodes.moved(brief(str(line))) for line in lines[: 1 + LINES_MAX]])
        yield _frequency(self._facts)

    def _set_up(self) -> Iterator[str]:
        nodes = self._nodes
        yield "## Configuration"
        if not nodes.setups:
            yield "The run has not recorded how its nodes were started."
            return
        if not nodes.is_scripted:
            yield "The nodes ran these commands."
            yield block(
                f"{name}: {line}" for name, each in nodes.setups.items() for line in each.commands.values()
            )
            return
        text = (
            f"Paste this and the steps into one bash. `{ROOT}` must not exist yet, and no other server "
            "may use these ports, because it would get the requests. Only the folders, the addresses and "
            "the passwords (`***`) differ from our run."
        )
        if getattr(self._system, "user", "root") != "root":
            text += " Do not run the server as root."
        if nodes.are_apart:
            hosts = ", ".join(f"{node.name} at {node.host}" for node in nodes.by_name.values())
            text += (
                " Because of the network faults, each node needs its own machine or network namespace "
                f"({hosts}). A start function takes a prefix such as `ip netns exec NAME`."
            )
        yield text
        lines = [
            "umask 077",
            *[line for name in nodes.by_name if name in nodes.setups for line in nodes.set_up(name)],
        ]
        yield block(filter(None, [*lines, self._requests.in_shell("open")]), "bash")

    def _round(self) -> Iterator[str]:
        operations, rounds = client_operations(self._history), self._case
        shown = relevant(operations, self._violation)
        yield "## Steps"
        yield self._numbered(self._steps.of_round(self._history, self._entries, shown))
        if len(shown) < len(operations):
            yield (
                f"These steps have {len(shown):,} of the run's {len(operations):,} operations, which came "
                f"from {counted(self._plan.concurrency, 'client')}. All of them are in `history.jsonl`."
            )
        situations = [code(each.situation or ",".join(each.faults) or "none") for each in rounds.plans]
        if earlier := situations[: rounds.own]:
            yield f"The bug may need the cluster's earlier faults, on other keys: {', '.join(earlier)}."
        if rounds.rereads and (later := situations[rounds.own + 1 :]):
            yield f"Before the last reads, the cluster also went through these faults: {', '.join(later)}."
        yield from self._conditions()

    def _lives(self) -> Iterator[str]:
        spaces: set[str | None] = set()
        if self._violation is not None:
            spaces = {self._violation.details.get("namespace")}
        elif (self._run.path / SIDES_FILE).is_file():  # release 0.6.0 has not recorded which one differs
            spaces = {op.key for op in self._history}
        yield "## Steps"
        yield self._numbered(self._steps.in_sequence(self._history, spaces))
        yield from self._conditions()
        node = self._nodes.by_name[self._plan.nodes[0]]
        if (self._run.path / DATA / f"{node.name}{ARCHIVE}").is_file():
            yield "## With the kept data"
            yield (
                "To get exactly the files that the last fault has left, run this in the report's folder "
                "while the server is down. Then continue with the start that follows that fault. If the "
                "data contain a password, you find it in the archive's other files."
            )
            yield block(
                [f"rm -r {node.data}; tar -xzf {DATA}/{node.name}{ARCHIVE} -C {node.home} ./data"], "bash"
            )

    def _numbered(self, steps: list[ReportStep]) -> str:
        is_of_health = self._facts.cause.partition(":")[0] in ("recovery", "crashes")
        return numbered([*steps, self._steps.health_check()] if is_of_health else steps)

    def _conditions(self) -> Iterator[str]:
        plan = self._plan
        if plan.preload_keys:
            yield f"Before these steps, our client had written {counted(plan.preload_keys, 'key')}."
        if plan.value_size:
            yield f"The steps show short values, but our client padded values to {plan.value_size:,} bytes."
        if plan.behaviours:
            yield (
                "The steps show the plain form of each request, but our client had these options: "
                f"{', '.join(map(code, plan.behaviours))}."
            )
        if any(each.partition(":")[0] in STEP_FAULTS for each in (*plan.faults, *plan.prepared_for)):
            yield "The server ran under ptrace, which slows down its file calls, as `strace -f` does."

    def _log_lines(self) -> Iterator[str]:
        yield "## Logs"
        yield (
            "These are the last warnings and errors of each log, and its end."
            if self._logs
            else "They are empty."
        )
        for name, log in self._logs.items():
            lines = [self._nodes.moved(self._masking.log_line(line)) for line in _notable(log)]
            yield f"{code(f'nodes/{name}')}\n{block(line[:LINE_CHARS_MAX] for line in lines)}"

    def _sources(self) -> Iterator[str]:
        if sources := self._requests.sources:
            yield "## The client's code"
            yield "The calls that the steps show as comments stand for this Python code."
            yield block(map(self._masking.configuration, sources.values()), "python")


def _notable(log: TimedLog) -> list[str]:
    """Lines that only differ in their numbers are shown once."""
    alarming: dict[str, str] = {}
    end = deque[str](maxlen=2)
    for _, text in log:
        end.append(text)
        if ALARMING.search(text):
            kind = re.sub(r"\d+", "", text)
            alarming.pop(kind, None)
            alarming[kind] = text
            if len(alarming) > LINES_MAX:
                del alarming[next(iter(alarming))]
    return [*[line for line in alarming.values() if line not in end], *end]


def _frequency(facts: Facts) -> str:
    if not facts.repetitions and facts.has_come_back:
        return "**How often:** It came back from a fresh start, but we have not measured how often."
    if not facts.repetitions:
        return "**How often:** We have not tried to repeat it yet."
    text = (
        f"It came back in {facts.repeated} of {counted(facts.repetitions, 'repetition')} from a fresh start."
    )
    if facts.is_shrunk:
        text += " The steps below are those of a smaller run, which has failed at least once."
    return f"**How often:** {text}"


def _contents(folder: Path, plan: Plan, is_restored: bool) -> Iterator[str]:
    yield "## The folder of this report"
    sudo = "sudo " if plan.cluster == "netns" else ""
    yield (
        "The fault-injection tool Stormcellar has found this and written this report. If you have that tool, "
        f"`{sudo}harness replay FOLDER` repeats the run, and executes the code that the folder has or names."
    )
    if outside := plan.compose or plan.nodes_file or plan.lab:
        yield f"A replay also needs the nodes of {code(outside)}, which are not in the folder."
    yield "Passwords are masked in this report. **These files are not masked:**"
    lines = [
        f"- `plan.json`, `{REGRESSION_TEST}` and any `rounds.json`: the settings of the run",
        "- the `.jsonl` files: the requests and their results",
        "- the `.log` files: the whole logs",
    ]
    copied = [
        path for path in sorted((folder / DESCRIPTION).rglob("*")) if path.is_file() and path.suffix != ".pyc"
    ]
    if copied:
        names = ", ".join(code(path.relative_to(folder)) for path in copied)
        lines.append(f"- {names}: the code that starts and uses the server")
    for archive in sorted(folder.glob(f"{DATA}/*{ARCHIVE}")):
        moment = "after it was stopped at the end of the run"
        if is_restored:
            is_before = archive.name.endswith(BEFORE + ARCHIVE)
            moment = "at its last start before the fault" if is_before else "as the last fault has left them"
        lines.append(f"- {code(archive.relative_to(folder))}: the node's files {moment}")
    yield "\n".join(lines)
    for note in sorted(folder.glob(f"{DATA}/*{LEFT_OUT}")):
        yield f"The data of {code(note.stem)} are left out, because {note.read_text().strip()}."
    if any(folder.glob(f"{DATA}/*{ARCHIVE}")):
        yield f"A node's data are kept up to a compressed size of {ARCHIVE_MIB_MAX} MiB."
    elif not (folder / DATA).is_dir():
        yield "This run has not kept the nodes' data."
