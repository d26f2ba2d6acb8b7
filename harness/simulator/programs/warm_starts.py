"""Keeps fork servers between the runs of a search, because importing libraries costs more than a short run.

A kept server must not change a history. So a server imports nothing after its first start: it is known by its
interpreter and its modules, and a run that needs many further modules continues with another server. A single
run makes the same servers as a search, and only closes them sooner.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Final

from stormcellar.harness.simulator.programs import templates
from stormcellar.harness.simulator.programs.fork_server import ForkServer
from stormcellar.harness.simulator.programs.one_core import bring_along

SERVERS_MAX: Final = 4
"""The most servers that are kept between two runs."""
WORTH_A_SERVER: Final = 100
"""A new server pays off if the processes of a run had to import this many modules themselves."""

Env = Mapping[str, str]


class KeptServer(ForkServer):
    """A server with a fixed list of `modules`. `missing` collects those that processes imported besides."""

    def __init__(self, python: str, preload: Env, modules: Sequence[str], env: Env) -> None:
        super().__init__(python, preload)
        super().load(modules, env)
        self.modules = tuple(modules)
        self.missing: dict[str, None] = {}

    def load(self, modules: Sequence[str], env: Env) -> None:
        self.missing |= dict.fromkeys(modules)

    def begin_run(self) -> None:
        self.missing.clear()
        bring_along(self._process.pid)

    @property
    def is_warm(self) -> bool:
        """Whether it has imported its modules, and is still running."""
        return not self._pending and self._process.poll() is None

    def processor_time_s(self) -> float:
        """Its own time, and that of its children that have exited."""
        with suppress(OSError):
            fields = Path(f"/proc/{self._process.pid}/stat").read_text().rpartition(")")[2].split()
            return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
        return 0.0


class Pool(dict[tuple[str, ...], KeptServer]):
    """The servers that no run is using, by interpreter and modules. The least recently used is first."""

    def __init__(self) -> None:
        super().__init__()
        self.pid = os.getpid()

    def shrink(self, size: int) -> None:
        while len(self) > size:
            self.pop(next(iter(self))).close()


_pool: Final[ContextVar[Pool | None]] = ContextVar("pool of fork servers", default=None)


def _own_pool() -> Pool | None:
    """A forked worker cannot use the servers of its parent."""
    pool = _pool.get()
    return pool if pool is not None and pool.pid == os.getpid() else None


@contextmanager
def warm_starts() -> Iterator[None]:
    """Lets the runs within the block share their fork servers and their prepared data. They must all be runs
    of one test, because `prepare` may read the environment and files, which the next test may change."""
    if _own_pool() is not None:
        yield
        return
    templates.forget()
    token = _pool.set(pool := Pool())
    try:
        yield
    finally:
        _pool.reset(token)
        pool.shrink(0)
        templates.forget()


def warm_starts_for_ever() -> None:
    """For a worker of a search. Its servers exit when it does."""
    _pool.set(Pool())


def kept_processor_time_s() -> float:
    """The processor time that `os.times` does not count yet, because the servers are still running."""
    return sum(server.processor_time_s() for server in (_own_pool() or {}).values())


class RunServers:
    """The servers of one run. `modules` are imported before its first start. `preload` returns the
    environment that a new server needs."""

    def __init__(self, modules: Sequence[str], preload: Callable[[], Env]) -> None:
        self.used: dict[tuple[str, ...], KeptServer] = {}
        self._modules = tuple(modules)
        self._preload = preload
        self._latest: dict[str, KeptServer] = {}

    def server(self, python: str, env: Env) -> ForkServer:
        """The server for the next start. If it is new, it imports its modules in the environment `env`."""
        latest = self._latest.get(python)
        if latest is not None and len(latest.missing) < WORTH_A_SERVER:
            return latest
        modules = self._modules if latest is None else (*latest.modules, *latest.missing)
        key = (python, *modules)
        server = (_own_pool() or Pool()).pop(key, None) or KeptServer(python, self._preload(), modules, env)
        server.begin_run()
        self._latest[python] = self.used[key] = server
        return server

    def close(self) -> None:
        pool = _own_pool()
        while self.used:
            key, server = self.used.popitem()
            if pool is not None and server.is_warm:
                pool[key] = server
            else:
                server.close()
        if pool is not None:
            pool.shrink(SERVERS_MAX)
