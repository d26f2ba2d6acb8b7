"""The conditions of a simulated world that hold for a whole run (`--world`)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Annotated, Any, Final, Literal

import msgspec

from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.world.network import NetworkOptions

ALLOWED: Final = {
    "latency": "the least delay of messages between nodes, from 0 to 1000 ms",
    "jitter": "the mean of their further, random delay, from 0 to 1000 ms",
    "loss": "the part of them that is lost, from 0 to 0.5",
    "duplicate": "the part of them that arrives twice, from 0 to 1",
    "order": "scheduled or drawn: the order of simultaneous events",
    "unsynced": "lost or torn: what a crash does to writes without a sync",
    "lag": "the most by which a program wakes up late, from 0 to 1000 ms",
    "preemption": "on or off: whether a program's threads are stopped at random lines",
}
Delay = Annotated[float, msgspec.Meta(ge=0, le=1000)]


class Conditions(msgspec.Struct, frozen=True):
    """The conditions, named as in `ALLOWED`. None means the cluster's usual value."""

    latency: Delay | None = None
    jitter: Delay | None = None
    loss: Annotated[float, msgspec.Meta(ge=0, le=0.5)] | None = None
    duplicate: Annotated[float, msgspec.Meta(ge=0, le=1)] | None = None
    order: Literal["scheduled", "drawn"] = "scheduled"
    unsynced: Literal["lost", "torn"] | None = None
    lag: Delay = 0
    preemption: Literal["on", "off"] = "on"

    def network(self, usual: NetworkOptions) -> NetworkOptions:
        """Returns the network options `usual`, changed by these conditions."""
        asked: dict[str, Any] = {
            "delay_min_us": None if self.latency is None else round(self.latency * 1000),
            "delay_mean_us": None if self.jitter is None else round(self.jitter * 1000),
            "loss_fraction": self.loss,
            "duplicate_fraction": self.duplicate,
        }
        return replace(usual, **{name: value for name, value in asked.items() if value is not None})


USUAL: Final = Conditions()


def parse_conditions(settings: Iterable[str]) -> Conditions:
    """Parses settings of the form NAME=VALUE. Raises `PlanError`."""
    found: dict[str, Any] = {}
    for setting in settings:
        name, _, value = setting.partition("=")
        if name not in ALLOWED:
            raise PlanError(f"--world is {setting}; allowed: {', '.join(ALLOWED)}, each with =VALUE")
        try:
            found[name] = getattr(msgspec.convert({name: value}, Conditions, strict=False), name)
        except msgspec.ValidationError:
            raise PlanError(f"--world is {setting}; allowed: {ALLOWED[name]}") from None
    return Conditions(**found)
