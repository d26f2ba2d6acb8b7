"""Writes the script and the report into the folder of a finding, and tries the script."""

from __future__ import annotations

import math
import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from stormcellar.checkers.dumps.trees import ABSENT
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.servers.reproducer.bug_report import Facts, report_of, report_without_steps
from stormcellar.harness.servers.reproducer.isolation import isolated, why_impossible
from stormcellar.harness.servers.reproducer.location import REPORT, SCRIPT, STEPS, VALUES
from stormcellar.harness.servers.reproducer.recipe import Recipe
from stormcellar.harness.servers.reproducer.script import plain_script, replaying_script, steps_to_read
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

TRIAL_MAX_S: Final = 120.0
OF_THIS_MACHINE: Final = ("local", "netns")
"""The clusters whose plain scripts are tried. Commands for other machines never run here."""


class ScriptRun(NamedTuple):
    """The exit status of a script, which is None if its time ran out, and the last line that it printed."""

    status: int | None
    last_line: str = ""

    def in_words(self) -> str:
        if self.status is None:
            return "it did not finish in the time that we had for it"
        outcomes = {0: "it did not show the bug", 1: "it showed the bug"}
        return outcomes.get(self.status, f'it ended with "{self.last_line}"')


class Reproducer:
    """The script and the report of the finding in a folder. Errors of the description's code must not cost
    a search its finding, so they only make the script call `harness replay`. The methods raise OSError and
    `ArtifactsError`."""

    def __init__(self, folder: Path, facts: Facts, definition: Definition) -> None:
        self._run, self._facts = RunDir(folder), facts
        self._plan = self._run.read_plan()
        self._recipe: Recipe | None = None
        self._problem = self._plain = ""
        self.tried: ScriptRun | None = None
        self.lacks_time = False
        self.why_untried = ""
        """The reason if its plain script could have harmed something of the user's."""
        try:
            recipe = Recipe(
                self._run, facts.cause, definition, facts.is_shrunk, facts.signature, facts.witness
            )
            self._plain, self._recipe = plain_script(recipe), recipe
        except Exception as error:  # user code
            self._problem = f"its steps could not be written: {Masking(self._plan.set).message(repr(error))}"

    @property
    def obstacle(self) -> str:
        """The reason if the script calls `harness replay`."""
        return self._recipe.obstacle if self._recipe else self._problem

    def write(self) -> None:
        recipe, facts = self._recipe, self._facts
        trial = (
            f"We have not run it, because {self.why_untried}." if self.why_untried else "We have not run it."
        )
        if self.tried:
            trial = f"We ran it once, and {self.tried.in_words()}."
        if recipe is None:
            script = replaying_script(facts.cause, f"no run fails with {facts.cause}", self.obstacle)
            files = {SCRIPT: script, REPORT: report_without_steps(self._run, facts, self.obstacle, trial)}
        else:
            files = {**self._beside_report(recipe), REPORT: report_of(recipe, facts, trial)}
        for name, text in files.items():
            write_atomically(self._run.path / name, text.encode(errors="backslashreplace"))
        (self._run.path / SCRIPT).chmod(0o755)

    def try_plain(self, end_s: float = math.inf) -> None:
        """Runs a script that does without Stormcellar. If that misses the bug, it would call a broken release
        fixed, so one that calls `harness replay` takes its place."""
        if self._recipe is None or self.obstacle or self._plan.cluster not in OF_THIS_MACHINE:
            return
        if error := why_impossible():
            self.why_untried = f"a script cannot get a network of its own here ({error})"
        else:
            self.tried = self._played(isolated(self._command), end_s)
        if self.tried and self.tried.status not in (1, None) and self._recipe.loosen():
            self._plain, self.tried = plain_script(self._recipe), None
            self.write()
            self.tried = self._played(isolated(self._command), end_s) or ScriptRun(None)
        if self.tried and self.tried.status not in (1, None):
            self._recipe.give_up_script(f"we tried a plain script of the steps, and {self.tried.in_words()}")
            self.tried = None
        is_open = not (self.obstacle or self.why_untried or (self.tried and self.tried.status is not None))
        self.lacks_time = is_open and time.monotonic() >= end_s
        self.write()

    def try_replay(self, end_s: float) -> None:
        """Runs a script that calls `harness replay`, which only sends the requests of the client."""
        if self.obstacle:
            self.tried = self._played(self._command, end_s)
            self.write()

    @property
    def _command(self) -> list[str]:
        return ["bash", str(self._run.path / SCRIPT)]

    def _beside_report(self, recipe: Recipe) -> dict[str, str]:
        files, masked = {SCRIPT: self._plain}, recipe.masking.without_known
        if recipe.obstacle:
            texts = recipe.title, recipe.expectation.sentence, recipe.obstacle
            files = {SCRIPT: replaying_script(*map(masked, texts)), STEPS: steps_to_read(recipe)}
        if values := {head: each for head, each in recipe.expectation.values.items() if each is not ABSENT}:
            files[VALUES] = masked(msgspec.json.format(msgspec.json.encode(values)).decode()) + "\n"
        return files

    def _played(self, command: list[str], end_s: float) -> ScriptRun | None:
        """None if there is no time left, or no bash. An interrupted script still stops its nodes."""
        limit_s = min(TRIAL_MAX_S, end_s - time.monotonic())
        if limit_s <= 0 or not shutil.which("bash"):
            return None
        with subprocess.Popen(
            command,
            env={**os.environ, "HARNESS": str(Path(sys.executable).with_name("harness"))},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        ) as script:
            try:
                with abandonment:
                    output = script.communicate(timeout=limit_s)[0].decode(errors="replace")
            except subprocess.TimeoutExpired:
                return ScriptRun(None)
            finally:
                if script.poll() is None:
                    with suppress(ProcessLookupError):
                        os.killpg(script.pid, signal.SIGTERM)
                    script.communicate()
        return ScriptRun(script.returncode, output.strip().rpartition("\n")[2])
