"""The effects of host faults on its process."""

from __future__ import annotations

import random
from typing import Any

from stormcellar.harness.bundled_store.sim.cluster import wire_bytes
from stormcellar.harness.bundled_store.sim.disk import DiskOptions
from stormcellar.harness.bundled_store.sim.host import Host
from stormcellar.harness.core.world.network import Network, NetworkOptions
from stormcellar.harness.core.world.world import MS, SECOND, World
from stormcellar.store.core.machine import (
    DiskFull,
    Effect,
    FromPeer,
    Input,
    Persist,
    Persisted,
    Records,
    Started,
)
from stormcellar.store.core.messages import Cell, Stored
from stormcellar.store.core.options import QUIET, Options
from stormcellar.store.core.ownership.layout import first_layout
from stormcellar.store.core.ownership.registration import FOUNDER

NOTE = "m/birth"


class Machine:
    """Writes a record at its start and for each message; on a message 9 it reads the first again."""

    def __init__(
        self, heard: list[Input], boot: int, records: Records, rng: random.Random, options: Options
    ) -> None:
        self.heard = heard
        self.options = options
        self.birth = rng.random()
        self._boot = boot
        self._records = records
        self._issued = 0
        records.get(NOTE)

    def step(self, event: Input, now: int, wall: int) -> list[Effect]:
        self.heard.append(event)
        if isinstance(event, Started):
            return [self._persist(NOTE)]
        if isinstance(event, FromPeer):
            assert isinstance(event.message, Stored)
            if event.message.rid == 9:
                self._records.get(NOTE)
            return [self._persist(f"v/{self._boot}/{self._issued}")]
        return []

    def _persist(self, key: str) -> Persist:
        self._issued += 1
        return Persist(self._issued, key, Cell((self._issued, 0, "a"), b""))


class Lab:
    """One machine, started."""

    def __init__(self) -> None:
        self.world = World(1)
        self.heard: list[Input] = []
        self.machines: list[Machine] = []
        self.host = Host(
            self.world,
            "a",
            first_layout(("a", "b"), 1),
            self._make,
            DiskOptions(),
            QUIET,
            service_us=0,
        )
        self.network = Network(self.world, NetworkOptions(), {"a": self.host.receive}, wire_bytes)
        self.host.start(self.network)
        self.run()

    def _make(
        self, name: str, first: object, boot: int, records: Records, rng: random.Random, options: Options
    ) -> Any:
        machine = Machine(self.heard, boot, records, rng, options)
        self.machines.append(machine)
        return machine

    def run(self) -> list[Input]:
        """The inputs of the machine since then."""
        self.world.run_until(self.world.now + 100 * MS)
        heard, self.heard[:] = list(self.heard), []
        return heard

    def say(self, rid: int) -> None:
        self.host.receive("b", Stored(rid))


def test_addresses_of_first_members() -> None:
    options = Lab().machines[0].options
    assert (options.address, dict(options.peers)) == ("a", {"b": "b"})


def test_full_disk_input() -> None:
    lab = Lab()
    lab.host.fill(True)
    assert lab.run() == []
    lab.say(1)
    assert lab.run() == [FromPeer("b", Stored(1)), DiskFull(True, has_reserve=True), Persisted(2)]
    lab.host.fill(False)
    assert lab.run() == [DiskFull(False)]


def test_disk_recovers_during_pause() -> None:
    lab = Lab()
    lab.host.fill(True)
    lab.say(1)
    lab.run()
    lab.host.pause()
    lab.host.fill(False)
    assert lab.run() == []
    lab.host.resume()
    assert lab.run() == [DiskFull(False)]


def test_fatal_damage_gives_new_instance() -> None:
    lab = Lab()
    assert lab.host.rot([NOTE]) == [NOTE]
    lab.say(9)
    lab.run()
    assert (lab.host.state(), lab.host.damage) == ("down", f"the record under {NOTE!r} is damaged")
    lab.host.start(lab.network)
    assert lab.run() == [Started(), Persisted(1)]
    assert lab.host.damage is None
    assert lab.host.disk.readable() == [NOTE, FOUNDER]
    first, second = lab.machines
    assert first.birth != second.birth


def test_fatal_damage_at_start() -> None:
    lab = Lab()
    lab.host.kill()
    lab.host.rot([NOTE])
    lab.host.start(lab.network)
    assert lab.run() == [Started(), Persisted(1)]
    assert lab.host.state() == "up"


def test_wiped_host_is_new_instance() -> None:
    lab = Lab()
    lab.host.kill()
    assert lab.host.wipe() == 1
    lab.host.start(lab.network)
    lab.run()
    assert lab.host.disk.boot == 1
    assert lab.machines[0].birth != lab.machines[1].birth


def test_drift_until_reset() -> None:
    lab = Lab()
    lab.host.clock.drift(500, lab.world.now)
    began = lab.world.now
    lab.world.run_until(began + 10 * SECOND)
    assert lab.host.clock.offset_ms(lab.world.now) == 5
    lab.host.clock.reset()
    lab.world.run_until(began + 20 * SECOND)
    assert lab.host.clock.offset_ms(lab.world.now) == 0
