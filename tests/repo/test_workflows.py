"""The GitHub workflows. actionlint checks their syntax and zizmor their security. The other tests check what
those cannot know, for example that our make targets and commands exist. The examples in docs/how-to/ci.md are
checked, too.
"""

from __future__ import annotations

import re
import shlex
import string
import subprocess
import sys
from collections.abc import Iterator, Mapping
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

from stormcellar.harness.assembly import catalog
from stormcellar.harness.cli import _parser
from stormcellar.harness.commands import run
from stormcellar.systems.store import Store
from tests.support.stores import WORKLOADS

ROOT = Path(__file__).resolve().parents[2]
WORKFLOWS = sorted((ROOT / ".github/workflows").glob("*.yml"))
PARSED: dict[str, dict[Any, Any]] = {file.name: yaml.safe_load(file.read_text()) for file in WORKFLOWS}
PAGE = (ROOT / "docs/how-to/ci.md").read_text()
EXAMPLES = [
    yaml.safe_load(text) for text in re.findall(r"^```yaml\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
]
SUDO = 'sudo --preserve-env=GITHUB_ACTIONS,GITHUB_STEP_SUMMARY env "PATH=$PATH"'
"""Unlike `sudo -E`, this works with sudo-rs, the sudo of Ubuntu 26.04."""
TARGETS = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))


class Job(NamedTuple):
    workflow: str
    name: str
    job: dict[str, Any]

    def __str__(self) -> str:
        return f"{self.workflow}: {self.name}"

    @property
    def steps(self) -> list[dict[str, Any]]:
        return list(self.job["steps"])

    @property
    def entries(self) -> list[dict[str, Any]]:
        """The combinations of its matrix; one without any values if it has none."""
        matrix = dict(self.job.get("strategy", {}).get("matrix", {}))
        included = matrix.pop("include", None)
        if included is not None:
            assert not matrix
            return list(included)
        return [dict(zip(matrix, values, strict=True)) for values in product(*matrix.values())]


JOBS = [Job(name, job, found) for name, parsed in PARSED.items() for job, found in parsed["jobs"].items()]


class Command(NamedTuple):
    """A line of a script, as it is run for one entry of a matrix."""

    job: str
    line: str

    def __str__(self) -> str:
        return f"{self.job}: {self.line}"


def commands_of(job: Job) -> Iterator[Command]:
    for entry in job.entries:
        env = {name: filled(value, entry) for name, value in job.job.get("env", {}).items()}
        for step in job.steps:
            if "run" in step and runs_for(step.get("if", ""), entry):
                for line in step["run"].splitlines():
                    yield Command(str(job), string.Template(line).safe_substitute(env))


def filled(value: str, entry: Mapping[str, Any]) -> str:
    value = re.sub(r"\$\{\{ matrix\.(\w+) \}\}", lambda found: str(entry[found[1]]), value)
    return re.sub(r"\$\{\{ .*? \}\}", "7", value)


def runs_for(condition: str, entry: Mapping[str, Any]) -> bool:
    found = re.search(r"matrix\.(\w+) (==|!=) '(\w+)'", condition)
    return found is None or (entry[found[1]] == found[3]) == (found[2] == "==")


COMMANDS = [command for job in JOBS for command in commands_of(job)]
MADE = [command for command in COMMANDS if re.search(r"(^|\" )make [a-z]", command.line)]
HARNESS = [command for command in COMMANDS if ".venv/bin/harness " in command.line]
NIGHTLY = next(job for job in JOBS if str(job) == "nightly-chaos.yml: run")


def test_workflows_are_read() -> None:
    assert set(PARSED) == {"ci.yml", "nightly-chaos.yml"}
    assert len(MADE) >= 8
    assert len(HARNESS) >= 30
    assert any(line.startswith(f"{SUDO} .venv/bin/harness run") for _, line in HARNESS)


@pytest.mark.parametrize("command", MADE, ids=str)
def test_targets_are_in_makefile(command: Command) -> None:
    words = shlex.split(command.line.partition("|")[0])
    assert {word for word in words[words.index("make") + 1 :] if "=" not in word} <= TARGETS


@pytest.mark.parametrize("command", dict.fromkeys(HARNESS), ids=str)
def test_workflow_commands_are_accepted(command: Command) -> None:
    words = shlex.split(command.line)
    words = words[words.index(".venv/bin/harness") + 1 :]
    args = _parser(words).parse_args(words)
    if words[0] == "run":
        catalog.assemble(run.plan_of(args, words))


def test_examples_in_docs_are_accepted() -> None:
    commands = re.findall(r"^.*\bharness (run .*)$", str.join("\n", scripts(EXAMPLES)), re.MULTILINE)
    assert len(commands) == 3
    for command in commands:
        words = shlex.split(command)
        catalog.assemble(run.plan_of(_parser(words).parse_args(words), words))


def scripts(example: Any) -> Iterator[str]:
    """The commands in an example, at any depth."""
    if isinstance(example, dict):
        for name, value in example.items():
            if name in ("run", "script"):
                yield from [value] if isinstance(value, str) else value
            else:
                yield from scripts(value)
    elif isinstance(example, list):
        for value in example:
            yield from scripts(value)


def test_workflows_use_same_actions() -> None:
    texts = [(ROOT / "examples/ci/chaos.yml").read_text(), PAGE, *[file.read_text() for file in WORKFLOWS]]
    used = [set(re.findall(r"uses: (.*)", text)) for text in texts]
    assert all(len({action.partition("@")[0] for action in each}) == len(each) for each in used)
    assert len(set.union(*used)) == len(used[0]) == 3
    assert not any("sudo -E" in text for text in texts)


def test_unknown_flag_is_rejected() -> None:
    with pytest.raises(SystemExit):
        _parser(["run"]).parse_args(["run", "--junitt", "x"])


def test_nightly_job_covers_catalog() -> None:
    entries = NIGHTLY.entries
    assert {entry["workload"] for entry in entries} == set(WORKLOADS)
    of_store = set(catalog.FAULTS) - {"cancel", "worker"}  # which need async operations, or child processes
    assert {fault for entry in entries for fault in entry["faults"].split(",")} == of_store
    assert {entry["cluster"] for entry in entries} == set(catalog.places_of(Store())) - {"ssh", "vagrant"}
    assert len({tuple(entry.values()) for entry in entries}) == len(entries)


@pytest.mark.real
@pytest.mark.needs("actionlint")
def test_actionlint_finds_nothing() -> None:
    done = subprocess.run(["actionlint", *WORKFLOWS], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.real
def test_zizmor_finds_nothing() -> None:
    """Only its pedantic mode reports every expression in a script, and missing limits on concurrency."""
    options = ("--offline", "--persona=pedantic", "--min-severity=low", "--strict-collection")
    command = [Path(sys.executable).with_name("zizmor"), *options, *WORKFLOWS]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("job", JOBS, ids=str)
def test_job_has_timeout(job: Job) -> None:
    assert 0 < job.job["timeout-minutes"] <= 120


@pytest.mark.parametrize("job", JOBS, ids=str)
def test_failure_in_pipe_fails_job(job: Job) -> None:
    """GitHub sets `pipefail` only where bash is asked for."""
    for step in job.steps:
        assert "|" not in step.get("run", "") or step.get("shell") == "bash"


@pytest.mark.parametrize("job", JOBS, ids=str)
def test_recorded_runs_are_uploaded(job: Job) -> None:
    (kept,) = [step for step in job.steps if step.get("uses", "").startswith("actions/upload-artifact@")]
    assert kept["if"] in ("always()", "failure()")
    assert kept is job.steps[-1]
    assert len(job.entries) == 1 or re.search(
        r"\$\{\{ (matrix\.(python|versions)|strategy\.job-index) \}\}", kept["with"]["name"]
    )
    names = [each.steps[-1]["with"]["name"] for each in JOBS]
    assert len(set(names)) == len(names)
