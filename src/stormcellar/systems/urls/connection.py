"""All that a drill must know about a protocol."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable
from enum import Enum
from typing import Final, NamedTuple, TypeVar

from stormcellar.systems.urls.hazards.hazard import Hazard
from stormcellar.systems.urls.url import Endpoint

CONNECT_S: Final = 2
"""For each host of a URL, unless the URL has a timeout of its own."""


class Role(Enum):
    """Each value continues a sentence that begins with the server's name."""

    LEADER = "accepts writes"
    PEER = "accepts writes beside the others"
    FOLLOWER = "follows a leader"
    ADRIFT = "neither leads nor follows"

    @property
    def takes_writes(self) -> bool:
        return self in (Role.LEADER, Role.PEER)


class Status(NamedTuple):
    """`server` is a text that no other server has. It may change when the server restarts."""

    server: str
    role: Role
    version: str


class Connection(ABC):
    """A connection that only changes the drill's own table or keys, and never waits beyond its timeout."""

    @abstractmethod
    def status(self) -> Status: ...

    @abstractmethod
    def add(self, key: str, element: int) -> str:
        """Returns the `server` that has acknowledged the element, or an empty text if that is unknown."""

    @abstractmethod
    def read(self, key: str) -> tuple[str, list[int]]:
        """Returns the `server` and the elements. Raises `Refused` at a follower, whose data may be old."""

    @abstractmethod
    def has(self, key: str, element: int) -> bool:
        """Whether the server's own copy has the element, even if it only follows."""

    @abstractmethod
    def create(self) -> None:
        """Creates the table, if the protocol has tables."""

    @abstractmethod
    def drop(self, keys: Collection[str]) -> None:
        """Removes whatever is left of the table, or of these keys."""

    @abstractmethod
    def close(self) -> None: ...

    @abstractmethod
    def hazards(self, writes: int) -> list[Hazard]:
        """What a run with this many writes could do to the user's data on this server. It changes nothing."""

    def slots(self) -> set[str]:
        """The names under which this server remembers how far the consumers of its changes have come."""
        return set()

    def count_members(self) -> int:
        """The number of servers in the cluster, as far as this one knows."""
        return 1

    def why_unfit(self) -> str:
        """The reason and the remedy if it shows, without any write, that a drill cannot work."""
        return ""


C = TypeVar("C", bound=Connection)


def first_serving(
    endpoints: Iterable[Endpoint], connect: Callable[[Endpoint], C], serves: Callable[[Role], bool]
) -> C:
    """Tries the hosts in turn, as drivers with a list of hosts do. The last one is taken in any role."""
    *others, last = endpoints
    for endpoint in others:
        try:
            connection = connect(endpoint)
        except Exception:  # each driver has its own
            continue
        try:
            if serves(connection.status().role):
                return connection
        except Exception:
            pass
        connection.close()
    return connect(last)
