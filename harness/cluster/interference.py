"""Faults of single requests and responses, for clusters that carry the data of connections themselves.

No protocol has to be understood for this. The end that opened a connection is its client, and the other one
its server. A request begins when the client sends after the server has, and a response begins when the server
sends after the client has. The simulator and the relay of `local` ask `Interference` what happens to each.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final, Literal, NamedTuple

from stormcellar.harness.core.interfaces.cluster import Evidence, Side, listed

Action = Literal["reset", "slow", "disconnect"]

CLIENTS: Final = ""
"""Stands for all clients of the harness, in place of a node's name."""
AT_ONCE: Final = 0.25
"""The fraction of the leaving clients that do not even finish their request, in the simulator."""
STAYS_EXPONENTS: Final = (-4.5, -1)
"""The others stay for ten to the power of this many seconds, unless the response comes sooner."""
NO_REQUESTS: Final = "choose nodes that get requests, or raise the fraction or --rate"


@dataclass(eq=False, slots=True)
class Conversation:
    """A connection from `client`, which is a node or `CLIENTS`, to the node `server`."""

    client: str
    server: str
    last: Side = "response"
    is_leaving: bool = False
    """The client will close the connection before it has the response."""


class Mishap(NamedTuple):
    """What happens to a request or a response. `seconds` is its delay, or how long its client stays."""

    action: Action
    seconds: float = 0.0


@dataclass(slots=True)
class _Rule:
    nodes: tuple[str, ...]
    side: Side
    fraction: float
    delay_s: float = 0.0
    seen: int = 0
    struck: Counter[tuple[str, str]] = field(default_factory=Counter)


class Interference:
    """The faults of connections that are in force. `late_until_s` is when the last delay ends."""

    def __init__(self, rng: Random, at_once: float = AT_ONCE) -> None:
        self._at_once = at_once
        self.late_until_s = 0.0
        self._rng = rng
        self._rules: dict[Action, _Rule] = {}

    def begin(
        self, action: Action, nodes: Iterable[str], side: Side, fraction: float, delay_s: float = 0.0
    ) -> None:
        self._rules[action] = _Rule(tuple(nodes), side, fraction, delay_s)

    def end(self, action: Action, outcome: str) -> Evidence:
        """The evidence counts the requests or responses that met this `outcome`."""
        if (rule := self._rules.pop(action, None)) is None:
            return Evidence(False, "nothing to undo")
        counted = f"{rule.struck.total()} of {rule.seen} {rule.side}s {outcome}"
        if not rule.struck:
            return Evidence(False, counted, remedy=NO_REQUESTS)
        links = [
            f"{count} between {client or 'clients'} and {server}"
            for (client, server), count in sorted(rule.struck.items())
        ]
        return Evidence(True, f"{counted}: {listed(links)}")

    def meet(self, talk: Conversation, side: Side, now_s: float) -> Mishap | None:
        """Called for all data of a connection. A node's connections to itself are left alone."""
        begins, talk.last = side != talk.last, side
        if not begins or talk.client == talk.server:
            return None
        for action, rule in self._rules.items():
            is_excluded = action == "disconnect" and talk.client != CLIENTS
            if rule.side != side or talk.server not in rule.nodes or is_excluded:
                continue
            rule.seen += 1
            if self._rng.random() < rule.fraction:
                rule.struck[talk.client, talk.server] += 1
                return self._mishap(action, rule, talk, now_s)
        return None

    def _mishap(self, action: Action, rule: _Rule, talk: Conversation, now_s: float) -> Mishap:
        if action == "disconnect":
            talk.is_leaving = True
            stays = self._rng.random() >= self._at_once
            return Mishap(action, 10 ** self._rng.uniform(*STAYS_EXPONENTS) if stays else 0.0)
        if action == "slow":
            self.late_until_s = max(self.late_until_s, now_s + rule.delay_s)
        return Mishap(action, rule.delay_s)


class ConnectionFaults(ABC):
    """Implements `Resets`, `Slowness` and `Disconnects`. Their effect is known only when they are healed."""

    fakes: Sequence[str] = ()
    """The fakes of outside services, which resets and delays can strike as well as the nodes."""

    @property
    @abstractmethod
    def _interference(self) -> Interference: ...

    @abstractmethod
    def _checked(self, names: Iterable[str]) -> list[str]:
        """Raises `ClusterError` for a name that is no node's."""

    @abstractmethod
    def now_s(self) -> float: ...

    @abstractmethod
    async def sleep(self, seconds: float) -> None: ...

    def _with_fakes(self, names: tuple[str, ...]) -> list[str]:
        nodes = self._checked([name for name in names if name not in self.fakes])
        return [*nodes, *[name for name in names if name in self.fakes]]

    async def reset_connections(self, nodes: tuple[str, ...], side: Side, fraction: float) -> Evidence:
        self._interference.begin("reset", self._with_fakes(nodes), side, fraction)
        return Evidence(False, "")

    async def stop_resetting(self) -> Evidence:
        return self._interference.end("reset", "were replaced by a reset")

    async def slow_down(self, nodes: tuple[str, ...], side: Side, fraction: float, delay_ms: int) -> Evidence:
        self._interference.begin("slow", self._with_fakes(nodes), side, fraction, delay_ms / 1000)
        return Evidence(False, "")

    async def speed_up(self) -> Evidence:
        evidence = self._interference.end("slow", "were late")
        await self.sleep(max(0.0, self._interference.late_until_s - self.now_s()))
        return evidence

    async def disconnect_clients(self, nodes: tuple[str, ...], fraction: float) -> Evidence:
        self._interference.begin("disconnect", self._checked(nodes), "request", fraction)
        return Evidence(False, "")

    async def stop_disconnecting(self) -> Evidence:
        return self._interference.end("disconnect", "lost their client")
