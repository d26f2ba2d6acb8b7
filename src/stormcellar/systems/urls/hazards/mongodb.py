"""The hazards of MongoDB. A change stream is none, because another collection does not invalidate it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from pymongo.errors import OperationFailure

from stormcellar.systems.urls.hazards.hazard import Disruption, Hazard, caused_by

UNAUTHORIZED: Final = 13
IN_MEMORY: Final = {"inMemory", "ephemeralForTest"}


def find(admin: Any) -> Iterator[Hazard]:
    """`admin` is that database. Most builds have no engine without files, which any login may see."""
    restart = caused_by(Disruption.RESTART)
    try:
        engine = admin.command("serverStatus").get("storageEngine")
    except OperationFailure as error:
        if error.code != UNAUTHORIZED:
            raise
        if IN_MEMORY.intersection(admin.command("buildInfo").get("storageEngines", IN_MEMORY)):
            problem = (
                "the login cannot see whether the data are only in memory, where a restart would erase them"
            )
            yield Hazard(restart, problem, "grant it the role clusterMonitor")
        return
    if engine and not engine["persistent"]:  # a router has none
        problem = f"the storage engine is {engine['name']}, so a restart would erase that server's data"
        yield Hazard(restart, problem, "use wiredTiger")
