"""Which processes of a program hold each of its sockets, and so get the network's events for it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from stormcellar.harness.simulator.protocol import Key, Route, actions, events

EVENTS: Final[dict[type, str]] = {
    **dict.fromkeys((events.Connected, events.Failed, events.Ended, events.Reset), "connection"),
    **dict.fromkeys((events.Data, events.Room), "connection"),
    **dict.fromkeys((events.Datagram, events.Unreachable), "receiver"),
    events.Accepted: "listener",
}
"""The kind of socket that the first field of each event names."""
OPENING: Final = {actions.Connect: "connection", actions.Listen: "listener", actions.Receive: "receiver"}
CLOSING: Final = {
    actions.Close: "connection",
    actions.Abort: "connection",
    actions.Unlisten: "listener",
    actions.Unreceive: "receiver",
}
"""The kind of socket that the first field of each closing action names."""
CLOSES: Final[dict[str, Callable[[Any], actions.HostAction]]] = {
    "connection": actions.Close,
    "listener": actions.Unlisten,
    "receiver": actions.Unreceive,
}


@dataclass(slots=True)
class Holding:
    """`key` is the name of the socket's replicas, if it was ever shared."""

    pids: list[int]
    key: Key | None = None


class Routes:
    """A connection that waits for `accept` has the same `Holding` as its listener."""

    def __init__(self) -> None:
        self._holdings: dict[Route, Holding] = {}

    def __contains__(self, route: Route) -> bool:
        return route in self._holdings

    def of_event(self, event: events.SocketEvent) -> Holding | None:
        """The holders that an event of the network is for, or None if the socket is closed."""
        holding = self._holdings.get((EVENTS[type(event)], event[0]))
        if holding is not None and isinstance(event, events.Accepted):
            self._holdings["connection", event.connection] = holding
        return holding

    def note(self, pid: int, action: actions.HostAction) -> bool:
        """Follows an action of a process. Returns False if the action is outdated: a process learns late of
        connections that another one has accepted meanwhile."""
        if (kind := type(action)) in OPENING:
            self._holdings.setdefault((OPENING[kind], action[0]), Holding([pid]))
        elif isinstance(action, actions.Take):
            self._holdings["connection", action.connection] = Holding([pid])
        elif kind in CLOSING:
            self._holdings.pop((CLOSING[kind], action[0]), None)
        elif isinstance(action, actions.SetPatience):
            holding = self._holdings.get(("connection", action.connection))
            return holding is None or pid in holding.pids
        return True

    def share(self, route: Route, key: Key, pids: list[int]) -> list[actions.HostAction]:
        """Sets the holders of a socket. Returns the actions that close it if it has none."""
        holding = self._holdings.setdefault(route, Holding([]))
        holding.pids, holding.key = pids, key
        return [] if pids else self._close_unheld()

    def leave(self, pid: int) -> list[actions.HostAction]:
        """Forgets a process that has exited. Returns the actions that close what only it held."""
        for holding in self._holdings.values():
            holding.pids = [other for other in holding.pids if other != pid]
        return self._close_unheld()

    def _close_unheld(self) -> list[actions.HostAction]:
        unheld = [route for route, holding in self._holdings.items() if not holding.pids]
        for route in unheld:
            del self._holdings[route]
        return [CLOSES[kind](name) for kind, name in unheld]
