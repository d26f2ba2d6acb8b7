"""Keeps rules in the networks of pods, and never changes the node's own."""

from __future__ import annotations

import ctypes
import os
import socket
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import cycle
from typing import Final, TypeVar

from stormcellar.harness.cluster.kubernetes.agents.processes import LIBC, by_pod, namespace_of
from stormcellar.harness.cluster.kubernetes.agents.rules import LEASES, REMOVE, SHOW, Rules, dropped, renewal

CLONE_NEWNET: Final = 0x40000000
RENEW_S: Final = 2.0
T = TypeVar("T")


class Network:
    """The network of a process. It stays open, so it can still be reached while the pod's containers are
    down. Raises OSError."""

    def __init__(self, pid: int) -> None:
        self._descriptor = os.open(f"/proc/{pid}/ns/net", os.O_RDONLY)
        self.id = os.fstat(self._descriptor).st_ino

    def close(self) -> None:
        os.close(self._descriptor)

    def nft(self, script: str) -> str:
        if self.id == namespace_of(1, "net"):
            raise OSError("the node's own network must not get any rules")
        done = self._inside(
            lambda: subprocess.run(["nft", "-f", "-"], input=script, capture_output=True, text=True)
        )
        if done.returncode:
            raise OSError(f"nft: {done.stderr.strip().partition(chr(10))[0]}")
        return done.stdout

    def source_towards(self, address: str) -> str:
        """Sends nothing. It is empty if there is no route."""

        def look_up() -> str:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.connect((address, 9))
                return str(probe.getsockname()[0]).partition("%")[0]
            return ""

        return self._inside(look_up)

    def _inside(self, work: Callable[[], T]) -> T:
        def enter_and_work() -> T:
            if LIBC.setns(self._descriptor, CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), "setns has failed")
            return work()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(enter_and_work).result()


class Firewalls:
    """The rules of pods, by their UIDs. A pod that has no process yet gets them as soon as it has one."""

    def __init__(self) -> None:
        self.wanted: Mapping[str, Rules] = {}
        self._networks: dict[str, Network] = {}
        self._dropped_earlier = Counter[str]()
        self._leases = cycle(LEASES)
        self._renewed_s = 0.0

    @property
    def in_force(self) -> list[str]:
        return list(self._networks)

    def replace(self, wanted: Mapping[str, Rules]) -> None:
        before, self.wanted = self.wanted, wanted
        for uid in self.in_force:
            if uid not in wanted:
                self._leave(uid)
            elif wanted[uid] != before[uid]:
                self._dropped_earlier += dropped(self._networks[uid].nft(SHOW))
                self._apply(uid)
        self._follow_pods()

    def keep_up(self) -> None:
        """Call it often."""
        if time.monotonic() > self._renewed_s + RENEW_S:
            self._renewed_s, lease = time.monotonic(), next(self._leases)
            for network in self._networks.values():
                network.nft(renewal(lease))
            self._follow_pods()
        elif self.wanted.keys() - self._networks.keys():
            self._follow_pods()

    def dropped(self) -> Counter[str]:
        """The packets that all rules have dropped so far."""
        return sum([dropped(network.nft(SHOW)) for network in self._networks.values()], self._dropped_earlier)

    def _follow_pods(self) -> None:
        """A pod also gets a new network if the kubelet has to make its sandbox again."""
        processes = by_pod() if self.wanted else {}
        for uid in self.wanted.keys() & processes.keys():
            try:
                network = Network(processes[uid][0])
            except (FileNotFoundError, ProcessLookupError):
                continue
            if uid in self._networks and self._networks[uid].id == network.id:
                network.close()
                continue
            if uid in self._networks:
                self._leave(uid)
            self._networks[uid] = network
            self._apply(uid)

    def _apply(self, uid: str) -> None:
        rules, node = self.wanted[uid], Network(1)
        try:
            kubelet = [source for source in map(node.source_towards, rules.addresses) if source]
        finally:
            node.close()
        self._networks[uid].nft(rules.script(kubelet))

    def _leave(self, uid: str) -> None:
        network = self._networks.pop(uid)
        self._dropped_earlier += dropped(network.nft(SHOW))
        network.nft(REMOVE)
        network.close()
