"""A system on hosts: a `Database`, or a user's `System`.

Exceptions and invalid results of the system become a `ClusterError` that names the place, so that all hosts
are still healed. An exception in a session leaves its operation with an unknown result
(harness/core/runner/interpreter.py).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final, TypeVar

import msgspec

from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import ClusterError, Lost, NotSent, Session
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.definitions.database.base import Daemon, Site, System, TellsTime
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.harness.definitions.database.lookup import cannot_create, describe

_FACTS: Final = System.__annotations__
_PARTS: Final = (*_FACTS, *(part for part in vars(System) if not part.startswith("_")))

SECONDS_MAX: Final = 1e11
"""A larger number is in milliseconds."""

T = TypeVar("T")


class _Facts(msgspec.Struct, frozen=True):
    name: str
    role_names: tuple[str, ...]
    begins_anew: bool
    port: int


def on_hosts(name: str, made: Any, path: str = "") -> System:
    """`made`: what `lookup.create` returned for `name`. Raises `PlanError`."""
    if isinstance(made, Database):
        return HostedDatabase(made, path)
    try:
        missing = [part for part in _PARTS if not hasattr(made, part)]
    except Exception as error:  # user code
        raise cannot_create(name, error) from None
    unfit = f"--system: {name} is not a Database or System (docs/how-to/systems.md)"
    if missing:
        raise PlanError(f"{unfit}: it lacks {', '.join(missing)}")
    try:
        facts = msgspec.convert({fact: getattr(made, fact) for fact in _FACTS}, _Facts)
    except msgspec.ValidationError as error:
        raise PlanError(f"{unfit}: {error}") from None
    return _Foreign(name, made, facts)


class _Foreign:
    """Implements `System` around a user's system, and checks its results."""

    def __init__(self, called: str, made: System, facts: _Facts) -> None:
        self.name = facts.name
        self.role_names = facts.role_names
        self.begins_anew = facts.begins_anew
        self.port = facts.port
        self._called = called
        self._made = made

    async def setup(self, site: Site, sites: Sequence[Site]) -> None:
        with self._doing("setup"):
            await self._made.setup(site, sites)

    def daemons(self, site: Site) -> tuple[Daemon, ...]:
        with self._doing("daemons"):
            return _checked(self._made.daemons(site), tuple[Daemon, ...])

    def data(self, site: Site) -> str:
        with self._doing("data"):
            return _checked(self._made.data(site), str)

    async def connect(self, site: Site) -> Session | Caller:
        return await self._made.connect(site)

    async def serves(self, site: Site) -> bool:
        with self._doing("serves"):
            return bool(await self._made.serves(site))

    async def time(self, site: Site) -> float | None:
        """None also if the system does not report its time."""
        if not isinstance(self._made, TellsTime):
            return None
        with self._doing("time"):
            try:
                seconds = await self._made.time(site)
            except Lost:
                return None
            if seconds is not None and not 0 < seconds < SECONDS_MAX:
                raise ValueError(f"{seconds!r} is not a time in seconds since 1970")
            return seconds

    async def roles(self, sites: Sequence[Site], running: Sequence[str]) -> Mapping[str, tuple[str, ...]]:
        with self._doing("roles"):
            return _checked(await self._made.roles(sites, running), dict[str, tuple[str, ...]])

    def logs(self, site: Site) -> tuple[str, ...]:
        with self._doing("logs"):
            return _checked(self._made.logs(site), tuple[str, ...])

    async def teardown(self, site: Site) -> None:
        with self._doing("teardown"):
            await self._made.teardown(site)

    @contextmanager
    def _doing(self, part: str) -> Iterator[None]:
        try:
            yield
        except (ClusterError, NotSent):
            raise
        except Exception as error:
            raise ClusterError(f"{self._called} failed in {part}: {describe(error)}") from None


def _checked(value: Any, kind: type[T]) -> T:
    return msgspec.convert(value, kind, from_attributes=True)
