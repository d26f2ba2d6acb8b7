"""Asks all servers for their hazards, and refuses a run that would set one off."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import Final

from stormcellar.checkers.operations import joined
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.client_exceptions import message
from stormcellar.systems import Node, WrongSetting
from stormcellar.systems.urls.connection import Connection, Role
from stormcellar.systems.urls.hazards.disruptions import disruptions_of, management_of, writes_of
from stormcellar.systems.urls.hazards.hazard import Disruption, Hazard, caused_by, first_harm, some_of

ASKING_S: Final = 20.0
"""The timeout for each request, some of which read a whole catalog."""


class Guard:
    """`connect` reaches a node's own server, and takes the timeout for each request."""

    def __init__(self, plan: Plan, connect: Callable[[Node, float], Connection]) -> None:
        self._plan = plan
        self._connect = connect

    def find_hazards(self, nodes: Sequence[Node]) -> list[Hazard]:
        """Changes nothing. Raises `WrongSetting` if a server cannot be asked."""
        places: dict[Hazard, list[str]] = {}
        slots, leaders = {}, []
        for node in nodes:
            try:
                with closing(self._connect(node, ASKING_S)) as connection:
                    for hazard in connection.hazards(writes_of(self._plan)):
                        places.setdefault(hazard, []).append(node.name)
                    slots[node.name] = connection.slots()
                    if slots[node.name] and connection.status().role is Role.LEADER:
                        leaders.append(node.name)
            except Exception as error:  # each driver has its own
                raise WrongSetting(
                    f"{node.name} could not be asked what the run would do to its data: {message(error)}"
                ) from None
        hazards = [
            hazard._replace(problem=f"on {joined(names)}, {hazard.problem}")
            for hazard, names in places.items()
        ]
        for leader in leaders:
            hazards += _lost_slots(leader, slots)
        if len(nodes) == 1:
            hazards = [each._replace(causes=each.causes - {Disruption.FAILOVER}) for each in hazards]
        return [hazard for hazard in hazards if hazard.causes]

    def protect(self, nodes: Sequence[Node]) -> None:
        """Raises `WrongSetting` if the run would do harm."""
        disruptions = disruptions_of(self._plan, management_of(self._plan), len(nodes))
        if hazard := first_harm(self.find_hazards(nodes), disruptions):
            raise WrongSetting(f"nothing was written, because {hazard}")


def _lost_slots(leader: str, slots: Mapping[str, set[str]]) -> list[Hazard]:
    lost = sorted(slots[leader] - set.intersection(*slots.values()))
    if not lost:
        return []
    lacking = [name for name, own in slots.items() if not own.issuperset(lost)]
    problem = (
        f"a failover to {' or '.join(lacking)} would lose the logical replication slot {some_of(lost)}, and "
        "stop its consumer for good"
    )
    remedy = "keep a copy on each standby, as a failover slot or as a permanent slot of Patroni, or drop it"
    return [Hazard(caused_by(Disruption.FAILOVER), problem, remedy)]
