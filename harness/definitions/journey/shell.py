"""A journey whose requests come from a shell command, such as a team's end-to-end tests.

The command gets `DATABASE_URL` and `REDIS_URL`, but not the variables of `--env`. A browser sends many
requests, so reads that change nothing are left out if they fetch media, or were already sent since the
last change.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import NamedTemporaryFile

from stormcellar.harness.definitions.database.function_session import service_values
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.journey.declaration import Journey, JourneyOptions
from stormcellar.harness.definitions.scenario.set_up import UnusableStep
from stormcellar.harness.hosts.agent.last_words import last_output


class ScriptFailed(UnusableStep):
    """The message has the script's exit status and its last output."""


@dataclass
class ShellJourney:
    """`script` sends its requests to `$BASE_URL`, after `set_up` has sent those that are not searched. `urls`
    names a value of the service for each variable, so that a script which seeds a database finds the run's,
    and not the developer's own."""

    script: str
    set_up: str
    cwd: Path
    urls: Mapping[str, str]
    _running: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def as_journey(self, name: str, options: JourneyOptions) -> Journey:
        def walk(node: Node, set_up: AbstractContextManager[None]) -> None:
            if self.set_up:
                with set_up:
                    self._run("the set-up", self.set_up, node)
            self._run("the script", self.script, node)

        walk.__name__ = name
        return Journey(walk, replace(options, skips_idle_reads=True))

    def close(self) -> None:
        """Kills the scripts that a timeout or Ctrl-C has left running."""
        for process in list(self._running):
            _kill_group(process)

    def _run(self, title: str, script: str, node: Node) -> None:
        values = service_values.get()()
        env = {**os.environ, "BASE_URL": node.url}
        env |= {variable: str(values[name]) for variable, name in self.urls.items()}
        direct = env.get("no_proxy") or env.get("NO_PROXY")
        env["no_proxy"] = env["NO_PROXY"] = f"{direct},{node.host}" if direct else node.host
        with NamedTemporaryFile(prefix="stormcellar-") as output:
            process = subprocess.Popen(
                ["sh", "-c", script],
                cwd=self.cwd,
                env=env,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
            self._running.append(process)
            status = process.wait()
            self._running.remove(process)
            _kill_group(process)
            if status:
                raise ScriptFailed(
                    f"{title} exited with status {status}: {last_output(Path(output.name), 0)}"
                )


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
