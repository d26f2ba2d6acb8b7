"""The phases on etcd, through `etcdctl` and the JSON gateway.

etcd cannot load a list of keys, so the load is a series of transactions. Its restore works on stopped
members, so the clients' writes fail during that phase.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from base64 import b64decode, b64encode
from collections.abc import Iterable
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import Any, Final

from benchmarks.bench_store import free_ports
from benchmarks.real_data.data import BATCH_KEYS, Data
from benchmarks.real_data.servers import PhaseFailed, Servers

FIRST: Final = ("e1", "e2", "e3")
NEWCOMER, LEAVER, WIPED = "e4", "e3", "e2"
REQUEST_S: Final = 30.0


class Etcd:
    def __init__(self, servers: Servers, data: Data) -> None:
        self.name = "etcd"
        self.memory_limit_mb: int | None = None
        self._servers = servers
        self._folder = servers.folder
        self._data = data
        self._snapshot = str(self._folder / "snapshot.db")
        ports = free_ports(8)
        self._client_ports = {name: ports.pop() for name in (*FIRST, NEWCOMER)}
        self._peer_urls = {name: f"http://127.0.0.1:{ports.pop()}" for name in (*FIRST, NEWCOMER)}
        self._start_cluster()

    def prepare(self, phase: str) -> None:
        if phase == "restore":
            self._servers.close()
            for name in FIRST:
                shutil.rmtree(self._folder / name)

    def load(self) -> None:
        for batch in self._data.batches():
            puts = [{"request_put": _pair(key, value)} for key, value in batch.items()]
            self._insist("kv/txn", {"success": puts})

    def join(self) -> None:
        self._add(NEWCOMER)

    def leave(self) -> None:
        self._remove(LEAVER)

    def rebuild(self) -> None:
        self._remove(WIPED)
        shutil.rmtree(self._folder / WIPED)
        self._add(WIPED)

    def dump(self) -> None:
        self._etcdctl("snapshot", "save", self._snapshot)

    def restore(self) -> None:
        for name in FIRST:
            self._etcdctl("snapshot", "restore", self._snapshot, *self._identity(name, FIRST))
        self._start_cluster()

    def put(self, key: str, value: bytes) -> bool:
        return bool(self._call("kv/put", _pair(key, value)))

    def read(self, first: str, last: str) -> dict[str, bytes]:
        bounds = {"key": _base64(first.encode()), "range_end": _base64(last.encode() + b"\0")}
        pairs = self._insist("kv/range", bounds).get("kvs", [])
        return {b64decode(pair["key"]).decode(): b64decode(pair["value"]) for pair in pairs}

    def take_false_deaths(self) -> None:
        """etcd never declares a member dead."""

    def close(self) -> None:
        """No connection outlives its request."""

    def _start_cluster(self) -> None:
        for name in FIRST:
            self._start(name, FIRST, "new")
        for name in FIRST:
            self._await_data(name)

    def _add(self, name: str) -> None:
        self._insist("cluster/member/add", {"peerURLs": [self._peer_urls[name]]})
        self._start(name, [*self._servers.running, name], "existing")
        self._await_data(name)

    def _remove(self, name: str) -> None:
        members = self._insist("cluster/member/list", {})["members"]
        [number] = [member["ID"] for member in members if member["name"] == name]
        self._servers.kill(name)
        self._await_data(FIRST[0])  # the member may have been the leader
        self._insist("cluster/member/remove", {"ID": number})

    def _await_data(self, name: str) -> None:
        """A member only serves a linearizable read once it has all data."""
        self._insist("kv/range", {"key": _base64(b"any")}, name)

    def _identity(self, name: str, members: Iterable[str]) -> list[str]:
        return [
            f"--name={name}",
            f"--data-dir={self._folder / name}",
            f"--initial-advertise-peer-urls={self._peer_urls[name]}",
            "--initial-cluster=" + ",".join([f"{member}={self._peer_urls[member]}" for member in members]),
        ]

    def _start(self, name: str, members: Iterable[str], state: str) -> None:
        url = f"http://127.0.0.1:{self._client_ports[name]}"
        options = [
            f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}",
            f"--listen-peer-urls={self._peer_urls[name]}",
            f"--initial-cluster-state={state}",
            f"--max-txn-ops={BATCH_KEYS}",
            f"--quota-backend-bytes={8 << 30}",
            "--strict-reconfig-check=false",  # or it waits five seconds between changes of the members
        ]
        self._servers.start(name, ["etcd", *self._identity(name, members), *options])

    def _insist(self, path: str, request: object, name: str = FIRST[0]) -> dict[str, Any]:
        """Repeats a request until it succeeds."""
        response: dict[str, Any] = {}

        def succeeds() -> bool:
            response.update(self._call(path, request, name))
            return bool(response)

        self._servers.wait_until(succeeds)
        return response

    def _call(self, path: str, request: object, name: str = FIRST[0]) -> dict[str, Any]:
        """Empty if the request has failed."""
        try:
            with closing(HTTPConnection("127.0.0.1", self._client_ports[name], REQUEST_S)) as connection:
                connection.request("POST", f"/v3/{path}", json.dumps(request))
                response = connection.getresponse()
                return dict(json.load(response)) if response.status == 200 else {}
        except (OSError, HTTPException):
            return {}

    def _etcdctl(self, *words: str) -> None:
        command = ["etcdctl", f"--endpoints=127.0.0.1:{self._client_ports[FIRST[0]]}", *words]
        ended = subprocess.run(command, capture_output=True, text=True, check=False)
        if ended.returncode:
            raise PhaseFailed(f"etcdctl has failed: {ended.stderr}")


def _pair(key: str, value: bytes) -> dict[str, str]:
    return {"key": _base64(key.encode()), "value": _base64(value)}


def _base64(data: bytes) -> str:
    return b64encode(data).decode()
