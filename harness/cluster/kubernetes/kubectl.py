"""Calls the user's `kubectl`, which has their logins. Each call names its context and its namespace, so
neither the current context nor its default namespace can redirect one.

The address of a context's server may have a path, below which a proxy such as Rancher serves that cluster.
With `--raw`, older releases of kubectl drop that path, and so reach another cluster, whereas newer ones keep
it. A request that begins with the server's path cannot leave the context with either of them, so we only
leave the path out once kubectl has shown that it adds it. Only `get`, `watch` and `send` can use `--raw`.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal

import trio

from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow

CALL_S: Final = 30.0
NOT_INSTALLED: Final = "kubectl is not installed, or is not on the PATH"
LOG_REQUESTS: Final = "--v=6"
"""At this level, kubectl logs the URL of each request, but no headers."""


class KubectlError(ClusterError):
    """`reason` is the API server's, such as `NotFound` or `Conflict`, and empty if it has given none."""

    def __init__(self, verb: str, stderr: bytes) -> None:
        lines = stderr.decode(errors="replace").strip().splitlines() or ["no output"]
        errors = [line for line in lines if line.lower().startswith("error")]
        self.said = errors[-1] if errors else lines[-1]
        prefix = "Error from server ("
        self.reason = self.said.removeprefix(prefix).partition(")")[0] if self.said.startswith(prefix) else ""
        super().__init__(f"kubectl {verb}: {self.said}")


class _RawPath(str):
    """The option `--raw`, with a path that stays within the context."""

    __slots__ = ()


@dataclass(frozen=True)
class Kubectl:
    """Its processes have sessions of their own, because Ctrl-C must not end those that undo our faults."""

    context: str
    namespace: str
    _prefixes: dict[str, str] = field(default_factory=dict, compare=False, repr=False)
    """What we put before the paths of the API, once we have found that out for the context."""

    def within(self, namespace: str) -> Kubectl:
        return replace(self, namespace=namespace)

    def command(self, *words: str) -> list[str]:
        if any(word.partition("=")[0] == "--raw" and not isinstance(word, _RawPath) for word in words):
            raise ValueError("--raw may leave the context; call get, watch or send instead")
        return ["kubectl", f"--context={self.context}", f"--namespace={self.namespace}", *words]

    def path(self, resource: str) -> str:
        """The path of a resource of the core API, such as `pods/db-0`."""
        return f"/api/v1/namespaces/{self.namespace}/{resource}"

    async def run(self, *words: str, body: object = None, limit_s: float = CALL_S) -> str:
        """Returns its output. `body` is sent to its input as JSON. Raises `ClusterError`."""
        stdin = b"" if body is None else json.dumps(body).encode()
        done = await self._finish(words, stdin, limit_s)
        if done.returncode:
            raise KubectlError(words[0], done.stderr)
        return done.stdout.decode(errors="replace")

    async def _finish(
        self, words: Sequence[str], stdin: bytes, limit_s: float
    ) -> subprocess.CompletedProcess[bytes]:
        with trio.move_on_after(limit_s):
            try:
                return await trio.run_process(
                    self.command(*words),
                    stdin=stdin,
                    capture_stdout=True,
                    capture_stderr=True,
                    check=False,
                    start_new_session=True,
                )
            except FileNotFoundError:
                raise ClusterError(NOT_INSTALLED) from None
        raise TooSlow(f"kubectl {words[0]} has not finished after {limit_s:g} s")

    async def get(self, path: str) -> Any:
        """The object at this path of the API. Raises `ClusterError`."""
        return json.loads(await self.run("get", await self._raw(path)))

    async def watch(self, path: str, on_line: Callable[[str], None]) -> None:
        """Passes on each line of the response at this path of the API. Raises `ClusterError`."""
        await self.follow(on_line, "get", await self._raw(path))

    async def send(self, verb: Literal["create", "delete"], path: str, body: object) -> str:
        """Sends `body` to this path of the API, and returns the response. Raises `ClusterError`."""
        return await self.run(verb, await self._raw(path), "--filename=-", body=body)

    async def _raw(self, path: str) -> _RawPath:
        if self.context not in self._prefixes:
            self._prefixes[self.context] = await self._find_prefix()
        return _RawPath(f"--raw={self._prefixes[self.context]}{path}")

    async def _find_prefix(self) -> str:
        """The server's path, unless kubectl's own log of a request shows that it has added that, too."""
        address = await self.run("config", "view", "--minify", "--output=jsonpath={..cluster.server}")
        prefix = re.sub(r"^(\w+://)?[^/]*", "", address.strip()).rstrip("/")
        if not prefix:
            return ""
        probe = await self._finish(["get", _RawPath(f"--raw={prefix}/api"), LOG_REQUESTS], b"", CALL_S)
        return "" if f"{prefix}{prefix}/api".encode() in probe.stderr else prefix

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
