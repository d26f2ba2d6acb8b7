"""Carries out faults on its node, and undoes them as soon as its input ends or falls silent."""

from __future__ import annotations

import json
import os
import select
import sys
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final

from stormcellar.harness.cluster.kubernetes.agents.frames import CHUNK_BYTES, IDLE_S, Decoder, Frame, Kind
from stormcellar.harness.cluster.kubernetes.agents.networks import Firewalls
from stormcellar.harness.cluster.kubernetes.agents.processes import (
    POLL_S,
    Freezer,
    by_pod,
    kill_all,
    server_among,
)
from stormcellar.harness.cluster.kubernetes.agents.rules import Rules

SILENCE_S: Final = 20.0
"""Faults end if the harness has been silent for this long."""


class Faults:
    """Its methods are the calls of the harness. A `port` limits a fault to the server that listens there."""

    def __init__(self) -> None:
        self.firewalls = Firewalls()
        self.freezers: dict[str, Freezer] = {}

    def kill(self, uid: str, port: int | None) -> int:
        pids = _find(uid, port, spares_server=False)
        kill_all(pids)
        self.thaw(uid)
        return len(pids)

    def freeze(self, uid: str, port: int | None, spares_server: bool) -> int:
        self.thaw(uid)
        self.freezers[uid] = Freezer(lambda: _find(uid, port, spares_server))
        return len(self.freezers[uid].pids)

    def thaw(self, uid: str) -> None:
        if uid in self.freezers:
            self.freezers.pop(uid).thaw()

    def set_rules(self, rules: Mapping[str, Sequence[Any]]) -> list[str]:
        """Returns the pods in which they are in force already."""
        self.firewalls.replace({uid: Rules(*fields) for uid, fields in rules.items()})
        return self.firewalls.in_force

    def dropped(self) -> Mapping[str, int]:
        return self.firewalls.dropped()


def _find(uid: str, port: int | None, spares_server: bool) -> list[int]:
    pids = by_pod().get(uid, [])
    return pids if port is None else server_among(pids, port, spares_server)


def _respond(faults: Faults, frame: Frame) -> Frame:
    if frame.kind is Kind.PING:
        return frame
    name, *arguments = json.loads(frame.payload)
    try:
        return Frame(Kind.RESULT, frame.channel, json.dumps(getattr(faults, name)(*arguments)).encode())
    except OSError as error:
        return Frame(Kind.ERROR, frame.channel, str(error).encode())


def _serve(faults: Faults) -> None:
    decoder, heard_s = Decoder(), time.monotonic()
    while True:
        limit_s = SILENCE_S if faults.freezers or faults.firewalls.wanted else IDLE_S
        if select.select([sys.stdin], [], [], POLL_S)[0]:
            data, heard_s = os.read(sys.stdin.fileno(), CHUNK_BYTES), time.monotonic()
            if not data:
                return
            for frame in decoder.feed(data):
                sys.stdout.buffer.write(_respond(faults, frame).encode())
                sys.stdout.buffer.flush()
        elif time.monotonic() > heard_s + limit_s:
            sys.exit(f"it has undone its faults, because the harness was silent for {limit_s:g} s")
        faults.firewalls.keep_up()


def main() -> None:
    faults = Faults()
    try:
        _serve(faults)
    finally:
        faults.firewalls.replace({})
