"""The container engine, by its command-line program: `docker` or `podman`.

The programs know the user's contexts and sockets, and both have the same words for all that is used here.
Names and paths of users are arguments of their own, and no shell reads them.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, Any, Final, Literal
from urllib.parse import urlsplit

import trio

from stormcellar.harness.cluster.containers.container import Container, parse, seconds
from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow
from stormcellar.harness.core.records.log_file import BLOCK_BYTES
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


ENGINE: Final = "STORMCELLAR_ENGINE"
"""The environment variable with the program to use, such as `podman`."""
PROGRAMS: Final = ("docker", "podman")
LIMIT_S: Final = 60.0
END_S: Final = 10.0
"""The time that an interrupted command gets to clean up before it is killed."""
LINES: Final = 3
"""The number of lines that an error quotes from the output of a failed command."""
SHOWN: Final = 200
"""The number of characters that it quotes from the command itself."""

Event = Literal["short", "long", "ended"]
"""A short or a long command has started, or a command has exited."""


class Engine:
    """All methods raise `ClusterError`.

    The engine carries out a request even if its client dies, so a cancelled `docker run` could create a
    container after the clean-up. Short commands therefore always run to their end. Long ones, such as builds,
    are interrupted and then awaited. `on_command` is told the process group of each, so that the guard can do
    the same if the harness is killed."""

    def __init__(self, program: str) -> None:
        self.program = program
        self.is_podman = "podman" in Path(program).name
        self.on_command: Callable[[Event, int], None] = lambda event, group: None

    async def run(self, *words: str, stdin: str | bytes = "", limit_s: float = LIMIT_S) -> str:
        return await self.call([self.program, *words], stdin=stdin, limit_s=limit_s)

    async def attempt(self, *words: str) -> None:
        """Runs a command that may well fail, such as the removal of an image that something else needs."""
        with suppress(ClusterError):
            await self.run(*words)

    async def inspect(self, ids: Iterable[str]) -> list[Container]:
        """Those of the containers that exist."""
        words = [self.program, "inspect", "--type", "container", *ids]
        if len(words) == 4:
            return []
        done = await self.completed(words)
        if done.returncode and b"no such" not in done.stderr.lower():
            raise _failure(words, done)
        return [parse(found) for found in json.loads(done.stdout)]

    async def containers(self, label: str) -> list[Container]:
        """All containers with a label, NAME or NAME=VALUE, including those that do not run."""
        ids = await self.run("ps", "--all", "--quiet", "--no-trunc", "--filter", f"label={label}")
        return await self.inspect(ids.split())

    async def running(self) -> list[Container]:
        return await self.inspect((await self.run("ps", "--quiet", "--no-trunc")).split())

    async def append_logs(self, id: str, log: Path, since_s: float = 0, until_s: float | None = None) -> None:
        """Writes both outputs of a container straight into a file, because they may be huge."""
        times = [f"--{name}={_time(at_s)}" for name, at_s in (("since", since_s), ("until", until_s)) if at_s]
        await self.completed([self.program, "logs", *times, id], log=log)

    async def exits(self, ids: Iterable[str], since_s: float, until_s: float) -> list[tuple[str, float, int]]:
        """The container, time and status of each exit. It is empty if the engine keeps no events."""
        filters = ["event=die", "event=died", *[f"container={id}" for id in ids]]
        end = "--stream=false" if self.is_podman else f"--until={_time(until_s)}"
        words = [self.program, "events", "--format={{json .}}", f"--since={_time(since_s)}", end]
        done = await self.completed([*words, *[f"--filter={each}" for each in filters]])
        return [_exit(json.loads(line)) for line in done.stdout.splitlines()]

    async def remote_host(self) -> str:
        """The name of the engine's machine, or "" if it is this one or a virtual machine that publishes
        ports on this one."""
        if self.is_podman:
            url = os.environ.get("CONTAINER_HOST", "")
            if not url and (name := os.environ.get("CONTAINER_CONNECTION")):
                known = await self.run("system", "connection", "list", "--format", "{{.Name}} {{.URI}}")
                url = next(
                    (line.split()[1] for line in known.splitlines() if line.startswith(f"{name} ")), ""
                )
        elif not (url := os.environ.get("DOCKER_HOST", "")):
            with suppress(ClusterError):  # Podman under the name of Docker has no contexts
                url = await self.run("context", "inspect", "--format", "{{.Endpoints.docker.Host}}")
        return remote_host(url.strip())

    async def call(
        self,
        words: Sequence[str],
        *,
        stdin: str | bytes = "",
        limit_s: float = LIMIT_S,
        cwd: Path | None = None,
        environment: Mapping[str, str] = {},
        log: Path | None = None,
    ) -> str:
        """The output of any program that talks to the engine. A command with a `log` is a long one, and both
        of its outputs are appended there."""
        done = await self.completed(words, stdin, limit_s, cwd, environment, log)
        if done.returncode:
            raise _failure(words, done)
        return done.stdout.decode(errors="replace")

    async def completed(
        self,
        words: Sequence[str],
        stdin: str | bytes = "",
        limit_s: float = LIMIT_S,
        cwd: Path | None = None,
        environment: Mapping[str, str] = {},
        log: Path | None = None,
    ) -> subprocess.CompletedProcess[bytes]:
        """The same, whatever the exit status."""
        await trio.lowlevel.checkpoint()
        # Files and not pipes, because a command must not die of SIGPIPE halfway when the harness is killed.
        with _file(stdin) as given, _file() as out, log.open("a+b") if log else _file() as errors:
            begin = errors.tell()
            with trio.move_on_after(limit_s, shield=log is None) as limit:
                try:
                    process = await trio.lowlevel.open_process(
                        words,
                        stdin=given,
                        stdout=errors if log else out,
                        stderr=errors,
                        cwd=cwd,
                        env={**os.environ, **environment},
                        start_new_session=True,  # ctrl-C is for the harness, which decides what to interrupt
                    )
                except OSError as error:
                    raise ClusterError(f"{words[0]}: {error.strerror}") from None
                await self._wait(process, "long" if log else "short")
            if limit.cancelled_caught:
                raise TooSlow(f"{shlex.join(words)[:SHOWN]}: still running after {limit_s:g} s")
            out.seek(0)
            errors.seek(max(begin, errors.seek(0, os.SEEK_END) - BLOCK_BYTES) if log else begin)
            return subprocess.CompletedProcess(words, process.returncode or 0, out.read(), errors.read())

    async def _wait(self, process: trio.Process, kind: Event) -> None:
        self.on_command(kind, process.pid)
        try:
            await process.wait()
        finally:
            if process.returncode is None:
                with trio.CancelScope(shield=True):
                    await end_group(process.pid, process.poll)
            self.on_command("ended", process.pid)


async def end_group(group: int, reap: Callable[[], object] = lambda: None, is_long: bool = True) -> None:
    """Waits until a command and its children have exited. A long command is interrupted first."""
    if is_long:
        await _fail_builds(group)
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(group, signal.SIGTERM if is_long else 0)
        with trio.move_on_after(END_S):
            while True:
                await trio.sleep(0.05)
                reap()
                os.killpg(group, 0)
        os.killpg(group, signal.SIGKILL)


async def _fail_builds(group: int) -> None:
    """Makes the builds of Podman in a process group fail, by stopping their `RUN` steps. Podman removes its
    working containers after a failed build but not after a signal, and nothing says whose they are."""
    with trio.move_on_after(END_S):
        while any(words[0].endswith(b"podman") and b"build" in words for words in _members(group).values()):
            for pid, words in _members(group).items():
                if words[0] == b"buildah-oci-runtime":
                    with suppress(OSError):
                        os.kill(pid, signal.SIGTERM)
            await trio.sleep(0.2)


def _members(group: int) -> dict[int, list[bytes]]:
    """The command lines in a process group, by process id. They are known only on Linux."""
    found = {}
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.getpgid(int(folder.name)) == group:
                found[int(folder.name)] = (folder / "cmdline").read_bytes().split(b"\0")
    return found


def remote_host(url: str) -> str:
    """The host in an engine's address such as `ssh://me@builder`, or "" for this machine."""
    if not url or url.startswith(("unix:", "npipe:", "fd:")):
        return ""
    host = urlsplit(url if "://" in url else f"tcp://{url}").hostname or ""
    return "" if host in ("localhost", "::1") or host.startswith("127.") else host


async def find_engine() -> Engine:
    """The first program that reaches an engine. Raises `ClusterError`."""
    errors = []
    for program in (chosen,) if (chosen := os.environ.get(ENGINE)) else PROGRAMS:
        try:
            await Engine(program).run("ps", "--quiet")
        except ClusterError as error:
            errors.append(str(error))
        else:
            return Engine(program)
    raise ClusterError(f"no container engine can be used: {'; '.join(errors)}")


def _time(at_s: float) -> str:
    return datetime.fromtimestamp(max(at_s, 1), UTC).isoformat()


def _exit(event: Mapping[str, Any]) -> tuple[str, float, int]:
    """Podman has fields of its own, and leaves out a status of 0."""
    at_s = event["timeNano"] / 1e9 if "timeNano" in event else seconds(event["Time"])
    if "Actor" in event:
        return event["Actor"]["ID"], at_s, int(event["Actor"]["Attributes"]["exitCode"])
    return event["ID"], at_s, event.get("ContainerExitCode", 0)


def _file(content: str | bytes = b"") -> IO[bytes]:
    file = tempfile.TemporaryFile()  # noqa: SIM115 -- the caller closes it
    file.write(content.encode() if isinstance(content, str) else content)
    file.seek(0)
    return file


def _failure(words: Sequence[str], done: subprocess.CompletedProcess[bytes]) -> ClusterError:
    lines = [line.strip() for line in done.stderr.decode(errors="replace").splitlines() if line.strip()]
    said = " / ".join(lines[-LINES:])
    return ClusterError(f"{shlex.join(words)[:SHOWN]}: exit status {done.returncode}: {said}")
