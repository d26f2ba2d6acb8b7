"""The optional behaviours of a `Client`, of which a search switches on a random few in each run.

A client that always uses every option is one more fixed client, and options can mask each other's bugs. So
each run gets only some (Groce and others, "Swarm Testing", 2012).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, Self, overload

_SWITCHED_ON: Final = "_stormcellar_behaviours"


class Behaviour:
    """An optional way in which a `Client` uses its database, such as another request for the same operation.

    Declare it in the client's class, as in `paged_reads = Behaviour()`. In an operation, `self.paged_reads`
    is then True if the run has switched it on. Its name for `--behaviours` has hyphens for underscores. The
    database must keep its promises with any combination.

    `workloads` names those in which it makes a difference, so that no run of another one is spent on it. By
    default it is for all of them."""

    def __init__(self, *, workloads: Sequence[str] = ()) -> None:
        if isinstance(workloads, str):
            raise TypeError(f"workloads is {workloads!r}; give a list, as in [{workloads!r}]")
        self.workloads = tuple(workloads)
        self.name = ""

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = name.replace("_", "-")

    @overload
    def __get__(self, client: None, owner: type) -> Self: ...
    @overload
    def __get__(self, client: object, owner: type) -> bool: ...
    def __get__(self, client: object, owner: type) -> Self | bool:
        if client is None:
            return self
        if (names := switched_on(client)) is None:
            raise RuntimeError(f"the behaviour {self.name} is not known yet in open; ask in an operation")
        return self.name in names

    def is_for(self, workload: str) -> bool:
        return not self.workloads or workload in self.workloads


def behaviours_of(system: object) -> dict[str, Behaviour]:
    """Those of the system's client, by name. A subclass removes one with `name = False`."""
    client = getattr(system, "client", None)
    members = [getattr(client, name, None) for name in dir(client)] if isinstance(client, type) else []
    return {member.name: member for member in members if isinstance(member, Behaviour)}


def switch_on(client: object, names: Collection[str] | None) -> None:
    """Switches off all others. None stands for a client that has not got an operation yet.

    A subclass may have had an attribute before its base gained a behaviour of that name. The attribute then
    hides the behaviour, which is only an error if a run asks for it."""
    for name in names or ():
        if (attribute := name.replace("-", "_")) in vars(client):
            raise AttributeError(
                f"{type(client).__name__} assigns to self.{attribute}, which hides the behaviour {name}; "
                f"rename the attribute, or remove the behaviour with `{attribute} = False` in the class"
            )
    setattr(client, _SWITCHED_ON, names)


def switched_on(client: object) -> Collection[str] | None:
    return getattr(client, _SWITCHED_ON, ())
