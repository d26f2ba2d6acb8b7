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
from typing import Final, NamedTuple

from stormcellar.harness.simulator.programs import templates
from stormcellar.harness.simulator.programs.fork_server import ForkServer
from stormcellar.harness.simulator.programs.one_core import bring_along
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

SERVERS_MAX: Final = 4
"""The most servers that are kept between two runs."""
WORTH_A_SERVER: Final = 100
"""A new server pays off if the processes of a run had to import this many modules themselves."""

Env = Mapping[str, str]


class Wanted(NamedTuple):
    """What a server should share. Each of the `groups` of modules is imported by itself, so that a module
    which cannot be shared costs a second import only of its own group. The other fields are those of
    `Libraries`."""

    groups: tuple[tuple[str, ...], ...] = ()
    services: tuple[str, ...] = ()
    variables: tuple[str, ...] = ()


class KeptServer(ForkServer):
    """A server with fixed modules. `missing` collects those that processes imported besides."""

    def __init__(self, python: str, preload: Env, wanted: Wanted) -> None:
        super().__init__(python, preload, None if _own_pool() is None else templates.shortcuts)
        for modules in wanted.groups:
            self.share(modules, wanted.services, wanted.variables)
        self.wanted = wanted
        self.missing: dict[str, None] = {}

    def load(self, modules: Sequence[str], env: Env) -> None:
        self.missing |= dict.fromkeys(name for name in modules if name not in self._loaded)

    def begin_run(self) -> None:
        self.missing.clear()
        bring_along(self.pids[-1])

    @property
    def is_warm(self) -> bool:
        """Whether it has imported its modules, and is still running."""
        return not self._pending and self._process.poll() is None

    def processor_time_s(self) -> float:
        """Its own time, and that of its children that have exited."""
        with suppress(OSError):
            rows = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids]
            return sum(int(ticks) for row in rows for ticks in row[11:15]) / os.sysconf("SC_CLK_TCK")
        return 0.0


class Pool(dict[tuple[str, Wanted], KeptServer]):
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
    of one test, because nothing checks whether the environment and the files are still the same."""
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


class RunServers:
    """The servers of one run. `wanted` is imported before its first start. `preload` returns the
    environment that a new server needs."""

    def __init__(self, wanted: Wanted, preload: Callable[[], Env]) -> None:
        self.used: dict[tuple[str, Wanted], KeptServer] = {}
        self._wanted = wanted
        self._preload = preload
        self._latest: dict[str, KeptServer] = {}

    def server(self, python: str) -> ForkServer:
        """The server for the next start."""
        latest = self._latest.get(python)
        if latest is not None and len(latest.missing) < WORTH_A_SERVER:
            return latest
        wanted = self._wanted
        if latest is not None:
            wanted = wanted._replace(groups=(*latest.wanted.groups, tuple(latest.missing)))
        self._latest[python] = self._take(python, wanted)
        return self._latest[python]

    def bare_server(self, python: str) -> ForkServer:
        """A server that shares no libraries."""
        key = python, Wanted()
        if key not in self.used:
            self._take(*key)
        return self.used[key]

    def _take(self, python: str, wanted: Wanted) -> KeptServer:
        key = python, wanted
        server = (_own_pool() or Pool()).pop(key, None) or KeptServer(python, self._preload(), wanted)
        server.begin_run()
        self.used[key] = server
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
