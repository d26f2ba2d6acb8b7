"""The clients of etcd, which use its JSON interface."""

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from queue import Empty, SimpleQueue
from socket import SHUT_RDWR
from threading import Thread
from time import sleep
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from stormcellar.systems import Node, OptimisticClient, Refused, trace_headers

LEASE_S = 2
POLL_S = 0.2


class Watch:
    """An open watch, whose responses a thread of its own collects."""

    def __init__(self, node: Node, request: Mapping[str, Any]) -> None:
        connection = HTTPConnection(node.host, node.port, timeout=10)
        connection.request("POST", "/v3/watch", json.dumps({"create_request": request}))
        self._socket, self._lines = connection.sock, connection.getresponse()
        first = json.loads(self._lines.readline())
        if not first.get("result", {}).get("created"):
            connection.close()
            raise Refused(f"the watch was not created: {first}")
        self._socket.settimeout(None)
        self._arrived: SimpleQueue[dict[str, Any] | None] = SimpleQueue()
        self.has_ended = False
        Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        with self._socket, self._lines, suppress(OSError, HTTPException):
            for line in self._lines:
                result = json.loads(line).get("result") if line.endswith(b"\n") else None
                if result and "compact_revision" in result:
                    self._arrived.put({"compacted": int(result["compact_revision"])})
                if not result or result.get("canceled"):
                    break
                events = [as_event(event) for event in result.get("events", ())]
                self._arrived.put({"events": events} if events else {"progress": revision_of(result)})
        self._arrived.put(None)

    def poll(self) -> list[dict[str, Any]]:
        responses: list[dict[str, Any]] = []
        with suppress(Empty):
            while (response := self._arrived.get(timeout=0 if responses else POLL_S)) is not None:
                responses.append(response)
            self.has_ended = True
        return responses

    def close(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(SHUT_RDWR)


class EtcdClient(OptimisticClient):
    _watch: Watch | None = None

    def close(self) -> None:
        if self._watch is not None:
            self._watch.close()
        self._watch = None

    def read_all(self, keys: Sequence[str]) -> Sequence[Any]:
        stale = self.level == "serializable"
        ranges = [{"request_range": {"key": encoded(key), "serializable": stale}} for key in keys]
        reads = [part["response_range"] for part in ask(self.node, "kv/txn", success=ranges)["responses"]]
        versions = [read["kvs"][0] if "kvs" in read else None for read in reads]
        self.positions = {
            key: int(version["mod_revision"]) for key, version in zip(keys, versions, strict=True) if version
        }
        return [json.loads(b64decode(version["value"])) if version else None for version in versions]

    def write_if(self, old: Mapping[str, Any], new: Mapping[str, Any], *fences: Mapping[str, Any]) -> bool:
        absent = {"target": "CREATE"}  # its creation has revision 0
        values = {key: absent if value is None else {"value": encoded(value)} for key, value in old.items()}
        same = [{"key": encoded(key), "target": "VALUE", **value} for key, value in values.items()]
        puts = [{"request_put": {"key": encoded(key), "value": encoded(value)}} for key, value in new.items()]
        answer = ask(self.node, "kv/txn", compare=[*same, *fences], success=puts)
        self.positions = dict.fromkeys(new, int(answer["header"]["revision"]))
        return "succeeded" in answer

    def change(self, values: Mapping[str, Any]) -> int | None:
        steps = [
            {"request_delete_range": {"key": plain(key)}}
            if value is None
            else {"request_put": {"key": plain(key), "value": encoded(value)}}
            for key, value in values.items()
        ]
        answer = ask(self.node, "kv/txn", success=steps)
        results = [result for step in answer["responses"] for result in step.items()]
        has_changed = any(kind == "response_put" or "deleted" in result for kind, result in results)
        return revision_of(answer) if has_changed else None

    def snapshot(self, prefix: str) -> tuple[int, dict[str, Any]]:
        answer = ask(self.node, "kv/range", **span(prefix), serializable=self.level == "serializable")
        entries = [as_event({"kv": entry}) for entry in answer.get("kvs", ())]
        return revision_of(answer), {key: value for key, value, _ in entries}

    def watch(self, prefix: str, after: int) -> None:
        self.close()
        self._watch = Watch(self.node, {**span(prefix), "start_revision": after + 1, "progress_notify": True})

    def poll_watch(self) -> list[dict[str, Any]]:
        if self._watch is None or self._watch.has_ended:
            raise Refused("no watch is open")
        return self._watch.poll()

    def compact(self, revision: int) -> None:
        try:
            ask(self.node, "kv/compaction", revision=revision)
        except HTTPError as error:
            if error.code != 400:  # that revision has been compacted, or does not exist yet
                raise
            raise Refused(json.load(error)["message"]) from None

    def acquire(self, key: str) -> int | bool:
        """Waits for the lock, which etcd 3.4 also grants to clients whose lease has expired meanwhile
        (etcd-io/etcd#11456). The fencing token shows that the key of the lock is still there."""
        lease = ask(self.node, "lease/grant", TTL=LEASE_S)["ID"]
        self.lock = ask(self.node, "lock/lock", name=encoded(key), lease=lease)["key"]
        if self.database.locks != "fenced":
            return True
        found = ask(self.node, "kv/range", key=self.lock)
        return int(found["kvs"][0]["create_revision"]) if "kvs" in found else False

    def release(self, key: str) -> None:
        ask(self.node, "lock/unlock", key=self.lock)


class LockingClient(EtcdClient):
    """Keeps all sets in one value, and changes it under a lock."""

    def read(self, key: str) -> Any:
        return [element for owner, element in super().read("sets") or [] if owner == key] or super().read(key)

    def add(self, key: str, element: object) -> None:
        self.acquire("sets")
        elements = super().read("sets") or []
        sleep(0.4)  # the client's work
        held = {"key": self.lock, "target": "CREATE", "result": "GREATER"}  # its creation: revision above 0
        fences = [held] if self.database.locks == "fenced" else []
        if not self.write_if({}, {"sets": [*elements, [key, element]]}, *fences):
            raise Refused("the lock has expired")
        self.release("sets")


def ask(node: Node, path: str, **asked: Any) -> Any:
    request = Request(f"{node.url}/v3/{path}", json.dumps(asked).encode(), trace_headers())
    with urlopen(request, timeout=10) as answer:
        return json.load(answer)


def encoded(value: object) -> str:
    return b64encode(json.dumps(value).encode()).decode()


def plain(key: str) -> str:
    """Unlike `encoded`, this keeps the prefixes of a key."""
    return b64encode(key.encode()).decode()


def span(prefix: str) -> dict[str, str]:
    return {"key": plain(prefix), "range_end": plain(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


def revision_of(answer: Mapping[str, Any]) -> int:
    return int(answer["header"]["revision"])


def as_event(event: Mapping[str, Any]) -> tuple[str, Any, int]:
    entry = event["kv"]
    value = None if event.get("type") == "DELETE" else json.loads(b64decode(entry["value"]))
    return b64decode(entry["key"]).decode(), value, int(entry["mod_revision"])
