"""Random runs in which a full cluster has to be rescued while its disks stay full.

Other runs give the disks room again before they expect any progress. These have the same clients and the same
final reads as those of cold_runs.py. Their values are small, so half of them store every promise separately,
as a node otherwise only does for large values.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final
from unittest.mock import patch

from stormcellar.store.core import replica
from stormcellar.store.core.machine import DiskFull
from stormcellar.store.core.messages import Acceptor, Delete, Put
from stormcellar.store.core.options import SECOND
from tests.support.cold_keys import TIMEOUT_MS, is_acknowledged
from tests.support.cold_runs import ColdRun

PATIENCE_S: Final = 90
NODES_MAX: Final = 7
FAMILIES: Final = {"linearizable": replica.ACCEPTOR, "quorum": replica.DATA}


class FullRun(ColdRun):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._small_bytes = self.rng.choice((0, replica.SMALL_BYTES))
        self._weights = {self.operate: 6, self._crash: 3, self._miss_changes: 1, self._move_while_full: 2}

    def play(self) -> list[str]:
        with patch.object(replica, "SMALL_BYTES", self._small_bytes):
            return super().play()

    def _fill_all(self, names: Iterable[str]) -> None:
        for name in names:
            self._full.add(name)
            self.cluster.step(name, DiskFull(True, has_reserve=True))

    def _expect(self, is_done: Callable[[], bool], failure: str) -> None:
        end = self.cluster.now + PATIENCE_S * SECOND
        while not is_done():
            assert self.cluster.now < end, failure
            self.cluster.run_for(0.5)

    def _miss_changes(self) -> None:
        """A full node has missed one change of a key. It has to take it unless the value has grown."""
        cluster, rng = self.cluster, self.rng
        self.calm_down()
        key, level = f"{rng.randrange(10**9)}-missed", rng.choice(list(FAMILIES))
        away, asked = rng.sample(cluster.newest().replicas(key)[0], 2)

        def held() -> bytes | None:
            record = cluster.disks[away].get(FAMILIES[level] + key)
            state = record.state if isinstance(record, Acceptor) else record
            return getattr(state, "value", None)

        if not is_acknowledged(cluster.call(asked, Put(key, b"old", level), TIMEOUT_MS)):
            return
        self._expect(lambda: held() == b"old", f"{away} does not get {key}")
        value = rng.choice((None, b"s", b"larger"))
        cluster.note(f"{away} is away while {key} becomes {value!r} at {level}, and returns with a full disk")
        cluster.stop(away)
        change = Delete(key, level) if value is None else Put(key, value, level)
        is_changed = is_acknowledged(cluster.call(asked, change, TIMEOUT_MS))
        cluster.run_for(3)
        cluster.restart(away)
        self._fill_all([away])
        if is_changed and value == b"larger":
            cluster.run_for(12)
            assert held() == b"old", f"the full node {away} has taken a larger value of {key}"
        elif is_changed:
            self._expect(lambda: held() == value, f"the full node {away} keeps the old value of {key}")
        self.calm_down()

    def _move_while_full(self) -> None:
        cluster, rng = self.cluster, self.rng
        self.calm_down()
        self.operate()
        owners = set(cluster.newest().names)
        changed, asked = rng.sample(sorted(owners), 2)
        newcomer = f"n{len(cluster.names) + 1}"
        kinds = ["rebuild"]
        kinds += ["join", "replace"] if len(cluster.names) < NODES_MAX else []
        kinds += ["leave"] if len(owners) > 3 else []
        kind = rng.choice(kinds)
        cluster.note(f"all disks are full during a {kind}")
        if kind == "rebuild":
            cluster.wipe(changed)
        self._fill_all(sorted(owners - {changed} if kind == "rebuild" else owners))
        if kind in ("join", "replace"):
            cluster.add(newcomer)
            owners.add(newcomer)
        if kind == "replace":
            cluster.stop(changed)
        if kind in ("leave", "replace"):
            owners.remove(changed)

        def is_done() -> bool:
            place = cluster.newest()
            if kind in ("leave", "replace") and changed in place.names and not cluster.waiting:
                cluster.ask_admin(asked, "leave", self.members.responses.append, node=changed)
            return not place.joint and set(place.names) == owners <= set(cluster.serving())

        self._expect(is_done, f"a {kind} does not end while the disks are full")
        self.calm_down()
