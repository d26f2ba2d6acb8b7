"""Completion of both commands, as a shell asks for it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

BIN = Path(sys.executable).parent


LINES = {
    "harness a": {"analyze"},
    "harness run --work": {"--workload"},
    "harness run --workload set": {"set", "set-full"},
    "harness run --level q": {"quorum"},
    "harness run --faults kill,pa": {"kill,partition", "kill,pause", "kill,packets"},
    "harness run --faults partition:h": {"partition:halves"},
    "harness run --faults kill,packets:l": {"kill,packets:loss"},
    "harness run --plan ni": {"nightly.toml"},
    "harness run --seed ": set(),
    "harness check --checker sta": {"staleness"},
    "harness check --model mu": {"mutex", "multi-register"},
    "kv pu": {"put"},
    "kv get --level q": {"quorum"},
}
COMMANDS = """
import json, os, sys
from argcomplete import autocomplete
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness import cli
from stormcellar.store.cli import main
for number, line in enumerate(json.loads(sys.argv[1])):
    if os.fork() == 0:
        asked = {"COMP_LINE": line, "COMP_POINT": str(len(line)), "_ARGCOMPLETE_STDOUT_FILENAME": str(number)}
        os.environ.update(asked)
        (cli if line.startswith("harness") else main).main([])
    assert os.wait()[1] == 0
"""
"""Each line in a process of its own, as an answer ends the process. They share the imports."""


@pytest.mark.real
def test_completions_of_command_lines(tmp_path: Path) -> None:
    (tmp_path / "nightly.toml").touch()
    shell = {"_ARGCOMPLETE": "1", "_ARGCOMPLETE_IFS": "\n", "_ARGCOMPLETE_SUPPRESS_SPACE": "1"}
    words = [sys.executable, "-c", COMMANDS, json.dumps([*LINES])]
    subprocess.run(words, env={**os.environ, **shell}, cwd=tmp_path, check=True)
    answers = [(tmp_path / str(number)).read_text() for number in range(len(LINES))]
    assert {line: {*answer.splitlines()} for line, answer in zip(LINES, answers, strict=True)} == LINES


@pytest.mark.real
def test_completion_in_bash() -> None:
    script = (
        'eval "$(harness completion bash)"\n'
        'COMP_LINE="harness run --workl" COMP_POINT=19 COMP_WORDBREAKS=" "\n'
        '"$(complete -p harness | sed "s/.*-F \\([^ ]*\\).*/\\1/")" harness\n'
        'echo "${COMPREPLY[@]}"'
    )
    path = f"{BIN}:{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-c", script], env={**os.environ, "PATH": path}, capture_output=True, text=True
    )
    assert done.stdout.split() == ["--workload"], done.stderr


@pytest.mark.real
@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_code_names_both_commands(shell: str) -> None:
    done = subprocess.run([BIN / "harness", "completion", shell], capture_output=True, text=True, check=True)
    assert "harness" in done.stdout
    assert "kv" in done.stdout
