"""The footprint of a step: what it reads and writes, so that we can tell whether the order of two steps
matters. Where the text does not say, the answer is conservative: the step may touch anything on its
server."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from stormcellar.harness.statements.accesses import EVERYTHING, Access, may_meet
from stormcellar.harness.statements.datastores.base import DataStore, Role
from stormcellar.harness.statements.datastores.catalog import Catalog
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.step import Step


class Footprint(NamedTuple):
    """`timeouts_s` are the times to live, timeouts and intervals that the step names."""

    server: str
    accesses: tuple[Access, ...] = ()
    timeouts_s: tuple[float, ...] = ()
    roles: Role = Role.NONE

    @property
    def begins(self) -> bool:
        return Role.BEGINS in self.roles

    @property
    def commits(self) -> bool:
        return Role.COMMITS in self.roles

    @property
    def waits(self) -> bool:
        return Role.WAITS in self.roles

    @property
    def queues(self) -> bool:
        return Role.QUEUES in self.roles

    @property
    def takes(self) -> bool:
        return Role.TAKES in self.roles

    @property
    def is_commit(self) -> bool:
        """The earlier name of `commits`."""
        return self.commits

    @property
    def reads(self) -> list[Access]:
        return [access for access in self.accesses if access.use == "read"]

    @property
    def writes(self) -> list[Access]:
        """The changes, and also the locks, such as `SELECT ... FOR UPDATE`."""
        return [access for access in self.accesses if access.use != "read"]


def footprint(step: Step) -> Footprint:
    if step.is_chatter:
        return Footprint(step.receiver)
    if step.store is not None:
        return _of_database(step.receiver, step.store, step.text, step.roles, step.catalog)
    is_read = step.protocol == "http" and step.shape.startswith(("GET ", "HEAD ", "OPTIONS "))
    return Footprint(step.receiver, (Access("read" if is_read else "write", EVERYTHING),))


def conflict(first: Footprint, second: Footprint) -> bool:
    """Whether the order of two steps may matter, because one writes or locks what the other one uses."""
    return first.server == second.server and any(
        may_meet(one, other)
        for one in first.accesses
        for other in second.accesses
        if not one.use == other.use == "read"
    )


@lru_cache(sql_text.CACHED)
def _of_database(server: str, store: DataStore, text: str, roles: Role, catalog: Catalog | None) -> Footprint:
    timeouts_s = [seconds for seconds in store.timeouts_s(text) if seconds > 0]
    named = store.accesses(text)
    implied = catalog.implied(sql_text.shape(text), named) if catalog else []
    return Footprint(server, (*named, *implied), tuple(timeouts_s), roles)
