"""The bug report of a finding, in Markdown, for a maintainer who does not have Stormcellar."""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from stormcellar.checkers.dumps.check import LIKENESS
from stormcellar.checkers.dumps.trees import ABSENT
from stormcellar.checkers.operations import counted
from stormcellar.escape import brief, for_markdown
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.step_failures import STEP_FAULTS
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.node_data import ARCHIVE, DATA, LEFT_OUT
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.signature import Signature
from stormcellar.harness.one_run.report.holds import holds_in_words
from stormcellar.harness.one_run.report.server_logs import TimedLog
from stormcellar.harness.servers.reproducer.location import (
    DESCRIPTION,
    SCRIPT,
    STEPS,
    VALUES,
)
from stormcellar.harness.servers.reproducer.markdown import block, code, in_bash
from stormcellar.harness.servers.reproducer.recipe import Recipe
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

LINES_MAX: Final = 6
"""Of each log, and of a checker's explanation."""
LINE_CHARS_MAX: Final = 300
ALARMING: Final = re.compile(
    r"(?i)\b(?:warn|wrn|err|fatal|ftl|panic|assert|corrupt|fail|crash)|exception|error"
)
STEPS_LINES_MAX: Final = 40
CONFIGURATION_LINES_MAX: Final = 24
VALUE_CHARS_MAX: Final = 1000
"""Longer values are in a file beside the report."""


class Facts(NamedTuple):
    """What only the search knows. If the run `is_shrunk`, the repetitions were those of a larger one."""

    cause: str
    summary: str
    repetitions: int = 0
    repeated: int = 0
    is_shrunk: bool = False
    has_come_back: bool = False
    """Whether the run is itself a second appearance, as that of shrunk commands is."""
    signature: Signature | None = None
    """As far as experiments have confirmed it."""
    witness: str = ""
    """A command that the server acknowledges in an empty namespace."""

    @property
    def name(self) -> str:
        return self.signature.name if self.signature else self.cause


def report_of(recipe: Recipe, facts: Facts, trial: str) -> str:
    """`trial` says what has happened when we ran the script."""
    parts = [
        *_outcome(recipe, facts),
        *_script(recipe.obstacle, trial),
        *_configuration(recipe),
        *_steps(recipe),
        *_log_lines(recipe),
        *_contents(recipe.run.path, recipe.plan, recipe.case.is_for_single_node),
    ]
    return "\n\n".join(map(recipe.masking.without_known, parts)) + "\n"


def report_without_steps(run: RunDir, facts: Facts, obstacle: str, trial: str) -> str:
    parts = [f"# {for_markdown(facts.name)}", block([facts.summary]), _frequency(facts)]
    parts += [*_script(obstacle, trial), *_contents(run.path, run.read_plan(), False)]
    return "\n\n".join(parts) + "\n"


def _outcome(recipe: Recipe, facts: Facts) -> Iterator[str]:
    violation, nodes = recipe.violation, recipe.nodes
    yield f"# {for_markdown(brief(recipe.title))}"
    versions = dict.fromkeys(code(each.version) for each in nodes.setups.values() if each.version)
    yield f"**Version:** {', '.join(versions) or 'not known'}, with {counted(len(nodes.by_name), 'node')}."
    yield f"**Expected:** {for_markdown(brief(recipe.expectation.sentence))}"
    lines = [violation.summary if violation else facts.summary]
    if violation and violation.checker != DUMPS:
        lines += [each for each in violation.details.get("explanation", ()) if str(each) not in lines[0]]
    lines = [nodes.moved(brief(str(line))) for line in lines[: 1 + LINES_MAX]]
    if values := recipe.expectation.values:
        lines = _both_values(values) or [*lines, f"Both values are in {VALUES}."]
    yield f"**What happened** ({code(facts.name.removeprefix(f'{DUMPS}: '))}):\n{block(lines)}"
    if violation and (alike := violation.details.get(LIKENESS)):
        yield f"**Note:** {for_markdown(alike)}."
    if recipe.holds:
        yield (
            "**The last holds:** We delayed single threads, as a busy scheduler may. A sleep at these places "
            f"should do the same.\n{block(holds_in_words(recipe.holds))}"
        )
    yield _frequency(facts)


def _both_values(values: Mapping[str, Any]) -> list[str]:
    """Empty if they are too long for the report."""
    width, lines = max(map(len, values)) + 2, []
    for head, value in values.items():
        text = "absent" if value is ABSENT else json.dumps(value, ensure_ascii=False)
        lines.append(f"{head}:".ljust(width) + text)
    return lines if max(map(len, lines)) <= VALUE_CHARS_MAX else []


def _script(obstacle: str, trial: str) -> Iterator[str]:
    how = "starts the server on loopback in a temporary folder, takes the steps below, and cleans up"
    if obstacle:
        how = f"calls `harness replay`, and so needs the tool Stormcellar, because {for_markdown(obstacle)}"
    yield (
        f"**To reproduce it,** run `./{SCRIPT}`. It {how}. It exits with 1 while the bug is there, with 0 "
        f"once it is fixed, and with 125 if it cannot tell, as `git bisect run` expects. "
        f"{for_markdown(trial)}"
    )


def _configuration(recipe: Recipe) -> Iterator[str]:
    nodes = recipe.nodes
    for name, setup in list(nodes.setups.items())[:1]:
        texts = [*[f"{key}={value}" for key, value in setup.environment.items()], *setup.commands.values()]
        texts = list(map(nodes.moved, texts))
        texts += [f"# {path}\n{text.strip()}" for path, text in nodes.files(name).items()]
        lines = _fitted(texts, CONFIGURATION_LINES_MAX, recipe)
        yield f"## Configuration of {for_markdown(name)}\n{block(lines)}"


def _steps(recipe: Recipe) -> Iterator[str]:
    """Long series of requests are shortened first, so that the faults between them stay."""
    for commands_max in (None, 16, 8, 4, 2):
        if len(lines := in_bash(recipe.steps, commands_max)) <= STEPS_LINES_MAX:
            break
    yield f"## Steps\n{block(_fitted(lines, STEPS_LINES_MAX, recipe), 'bash')}"
    yield " ".join(_conditions(recipe))


def _fitted(texts: Sequence[str], lines_max: int, recipe: Recipe) -> list[str]:
    lines = [brief(line) for line in "\n".join(texts).split("\n")]
    if len(lines) > lines_max + 1:
        first = lines_max // 4
        lines[first : first - lines_max] = [
            f"# ... {len(lines) - lines_max:,} more lines are in {_whole(recipe)}"
        ]
    return lines


def _whole(recipe: Recipe) -> str:
    return STEPS if recipe.obstacle else SCRIPT


def _conditions(recipe: Recipe) -> Iterator[str]:
    plan, case = recipe.plan, recipe.case
    yield f"`{_whole(recipe)}` has these steps in full, with the code of the requests."
    clients = counted(1 if case.is_for_single_node else plan.concurrency, "client")
    yield f"`history.jsonl` has our run's {counted(len(recipe.operations), 'operation')} from {clients}."
    situations = [code(each.situation or ",".join(each.faults) or "none") for each in case.plans]
    if earlier := situations[: case.own]:
        yield f"The bug may need the cluster's earlier faults, on other keys: {', '.join(earlier)}."
    if case.rereads and (later := situations[case.own + 1 :]):
        yield f"Before the last reads, the cluster also went through these faults: {', '.join(later)}."
    if plan.preload_keys:
        yield f"Before these steps, our client had written {counted(plan.preload_keys, 'key')}."
    if plan.value_size:
        yield f"Our client padded values to {plan.value_size:,} bytes."
    if plan.behaviours:
        yield f"Our client had these options: {', '.join(map(code, plan.behaviours))}."
    if any(each.partition(":")[0] in STEP_FAULTS for each in (*plan.faults, *plan.prepared_for)):
        yield "The server ran under ptrace, which slows down its file calls, as `strace -f` does."


def _log_lines(recipe: Recipe) -> Iterator[str]:
    """Shows one log: the last one of the node that has failed, or else of the first node."""
    node = (recipe.violation and recipe.violation.details.get("node")) or recipe.plan.nodes[0]
    names = [name for name in recipe.logs if name.startswith(node)] or list(recipe.logs)
    if not names:
        yield "## Logs\nThey are empty."
        return
    name = names[-1]
    lines = [recipe.nodes.moved(recipe.masking.log_line(line)) for line in _notable(recipe.logs[name])]
    text = f"These are the last warnings and the end of {code(f'nodes/{name}')}."
    yield f"## Logs\n{text}\n{block(line[:LINE_CHARS_MAX] for line in lines)}"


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
    text = f"It came back in {facts.repeated} of {counted(facts.repetitions, 'repetition')} on fresh data."
    if facts.is_shrunk:
        text += " The steps below are those of a smaller run, which has failed at least once."
    return f"**How often:** {text}"


def _contents(folder: Path, plan: Plan, is_restored: bool) -> Iterator[str]:
    sudo = "sudo " if plan.cluster == "netns" else ""
    sentences = [
        "The fault-injection tool Stormcellar has found this and written this report. With that tool, "
        f"`{sudo}harness replay FOLDER` repeats the run, and executes the code that the folder has or names."
    ]
    if outside := plan.compose or plan.nodes_file or plan.lab:
        sentences.append(f"A replay also needs the nodes of {code(outside)}, which are not in the folder.")
    if any(folder.glob(f"{DATA}/*{ARCHIVE}")):
        moment = "before and after the last fault" if is_restored else "at the end of the run"
        sentences.append(f"`{DATA}/` has the nodes' files {moment}.")
    for note in sorted(folder.glob(f"{DATA}/*{LEFT_OUT}")):
        sentences.append(f"The data of {code(note.stem)} are left out, because {note.read_text().strip()}.")
    sentences.append(
        "Passwords are masked in this report and in the reproducer, but **not in the plans, histories, logs, "
        f"data and `{DESCRIPTION}/`**."
    )
    yield f"## The folder of this report\n{' '.join(sentences)}"
