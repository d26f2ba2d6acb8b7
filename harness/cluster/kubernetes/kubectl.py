"""Calls the user's `kubectl`, which has their logins. Each call names its context and its namespace, so
neither the current context nor its default namespace can redirect one."""

from __future__ import annotations

import json
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any, Final

import trio

from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow

CALL_S: Final = 30.0
NOT_INSTALLED: Final = "kubectl is not installed, or is not on the PATH"


class KubectlError(ClusterError):
    """`reason` is the API server's, such as `NotFound` or `Conflict`, and empty if it has given none."""

    def __init__(self, verb: str, stderr: bytes) -> None:
        lines = stderr.decode(errors="replace").strip().splitlines() or ["no output"]
        errors = [line for line in lines if line.lower().startswith("error")]
        self.said = errors[-1] if errors else lines[-1]
        prefix = "Error from server ("
        self.reason = self.said.removeprefix(prefix).partition(")")[0] if self.said.startswith(prefix) else ""
        super().__init__(f"kubectl {verb}: {self.said}")


@dataclass(frozen=True)
class Kubectl:
    """Its processes have sessions of their own, because Ctrl-C must not end those that undo our faults."""

    context: str
    namespace: str

    def within(self, namespace: str) -> Kubectl:
        return replace(self, namespace=namespace)

    def command(self, *words: str) -> list[str]:
        return ["kubectl", f"--context={self.context}", f"--namespace={self.namespace}", *words]

    def path(self, resource: str) -> str:
        """The path of a resource of the core API, such as `pods/db-0`, for `--raw`."""
        return f"/api/v1/namespaces/{self.namespace}/{resource}"

    async def run(self, *words: str, body: object = None, limit_s: float = CALL_S) -> str:
        """Returns its output. `body` is sent to its input as JSON. Raises `ClusterError`."""
        stdin = b"" if body is None else json.dumps(body).encode()
        with trio.move_on_after(limit_s):
            try:
                done = await trio.run_process(
                    self.command(*words),
                    stdin=stdin,
                    capture_stdout=True,
                    capture_stderr=True,
                    check=False,
                    start_new_session=True,
                )
            except FileNotFoundError:
                raise ClusterError(NOT_INSTALLED) from None
            if done.returncode:
                raise KubectlError(words[0], done.stderr)
            return done.stdout.decode(errors="replace")
        raise TooSlow(f"kubectl {words[0]} has not finished after {limit_s:g} s")

    async def get(self, path: str) -> Any:
        """The object at this path of the API. Raises `ClusterError`."""
        return json.loads(await self.run("get", "--raw", path))

    @asynccontextmanager
    async def opened(self, *words: str) -> AsyncIterator[trio.Process]:
        """A process with three pipes, which is killed at the end of the block. Raises `ClusterError`."""
        pipes: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        try:
            process = await trio.lowlevel.open_process(self.command(*words), start_new_session=True, **pipes)
        except FileNotFoundError:
            raise ClusterError(NOT_INSTALLED) from None
        try:
            yield process
        finally:
            with trio.CancelScope(shield=True):
                process.kill()
                await process.wait()
                for pipe in (process.stdin, process.stdout, process.stderr):
                    assert pipe is not None
                    await pipe.aclose()

    async def follow(self, on_line: Callable[[str], None], *words: str) -> None:
        """Passes on each line of its output, until it exits. Raises `ClusterError` if it has failed."""
        async with self.opened(*words) as process:
            assert process.stdout is not None
            assert process.stderr is not None
            rest = b""
            async for data in process.stdout:
                *lines, rest = (rest + data).split(b"\n")
                for line in lines:
                    on_line(line.decode(errors="replace"))
            if await process.wait():
                raise KubectlError(words[0], b"".join([data async for data in process.stderr]))
            if rest:
                on_line(rest.decode(errors="replace"))
