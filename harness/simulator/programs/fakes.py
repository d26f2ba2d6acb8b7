"""The places of fakes on the simulated network. The process of the clients serves them all."""

from __future__ import annotations

from collections.abc import Mapping

from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.fakes.description import RunningFake
from stormcellar.harness.simulator.inside.clients import FIRST_FAKE_PORT
from stormcellar.harness.simulator.programs.wires import Station
from stormcellar.harness.simulator.protocol import FAKES_NETWORK


def place_fakes(database: Database) -> dict[str, str]:
    """Gives each fake its address. Returns the addresses by all names that lead to a fake."""
    database.running_fakes = running = {
        name: RunningFake(name, fake.scheme, f"{FAKES_NETWORK}{number}", fake.port)
        for number, (name, fake) in enumerate(database.fakes.items(), 1)
    }
    return {host: running[name].host for name, fake in database.fakes.items() for host in (name, *fake.hosts)}


def stations_of(fakes: Mapping[str, RunningFake], clients: Station) -> dict[str, Station]:
    """Each station passes the connections to any of its ports on to one port of the clients' process."""
    return {
        name: Station(
            name,
            fake.host,
            listeners=clients.listeners,
            backlogs=clients.backlogs,
            unaccepted=clients.unaccepted,
            only_port=port,
        )
        for port, (name, fake) in enumerate(fakes.items(), FIRST_FAKE_PORT)
    }
