"""The clients of etcd, which use its JSON interface."""

import json
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from functools import cached_property, partial
from http.client import HTTPConnection, HTTPException
from io import BytesIO
from queue import Empty, SimpleQueue
from random import Random, random
from select import POLLIN, poll
from socket import SHUT_RDWR
from threading import Thread
from time import sleep
from typing import Any
from urllib.error import HTTPError

from stormcellar.systems import (
    Behaviour,
    LargeValues,
    Namespace,
    Node,
    OptimisticClient,
    Refused,
    trace_headers,
)
from stormcellar.systems.clients.etcd_namespaces import KeyPrefix
from stormcellar.systems.commands import etcd as commands

LEASE_S = 2
POLL_S = 0.2
TIMEOUT_S = 10
SIBLINGS = 15
"""The further watches on a connection that is shared."""
CROWD = 500
CROWDED_SHARE = 0.25
LONG_LEASE_S = 86_400
"""It outlasts any run, so a key with this lease must never expire."""


class Watch:
    """An open watch, whose responses a thread of its own collects. The `further` requests follow on the same
    connection, and the events of any other watch among them are dropped."""

    def __init__(
        self,
        node: Node,
        request: Mapping[str, Any],
        further: Sequence[Mapping[str, Any]] = (),
        headers: Mapping[str, str] = {},
    ) -> None:
        connection = HTTPConnection(node.host, node.port, timeout=TIMEOUT_S)
        requests = [{"create_request": request}, *further]
        if further:  # otherwise Go's server drops those that it has not read when it begins to respond
            headers = {**headers, "Connection": "close"}
        connection.request("POST", "/v3/watch", "\n".join(map(json.dumps, requests)), headers)
        self._socket, self._lines = connection.sock, connection.getresponse()
        first = json.loads(self._lines.readline())
        while first.get("result", {}).get("watch_id") == "-1" and "created" not in first["result"]:
            first = json.loads(self._lines.readline())  # a report of progress has overtaken it
        if not first.get("result", {}).get("created"):
            self._lines.close()
            connection.close()
            raise Refused(f"the watch was not created: {first}")
        self._ids = (first["result"].get("watch_id"), "-1")  # the latter stands for all on the connection
        self._socket.settimeout(None)
        self._arrived: SimpleQueue[dict[str, Any] | None] = SimpleQueue()
        self.has_ended = False
        Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        with self._socket, self._lines, suppress(OSError, HTTPException):
            for line in self._lines:
                result = json.loads(line).get("result") if line.endswith(b"\n") else None
                if result and (result.get("watch_id") not in self._ids or "created" in result):
                    continue
                if result and "compact_revision" in result:
                    self._arrived.put({"compacted": int(result["compact_revision"])})
                if not result or result.get("canceled"):
                    break
                events = result.get("events")
                self._arrived.put({"events": events} if events else {"progress": revision_of(result)})
        self._arrived.put(None)

    def poll(self, unpadded: Callable[[str], str] = str) -> list[dict[str, Any]]:
        responses: list[dict[str, Any]] = []
        with suppress(Empty):
            while (response := self._arrived.get(timeout=0 if responses else POLL_S)) is not None:
                if "events" in response:
                    response = {"events": [as_event(event, unpadded) for event in response["events"]]}
                responses.append(response)
            self.has_ended = True
        return responses

    def close(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(SHUT_RDWR)


class EtcdClient(OptimisticClient):
    uses_own_node = True
    plain_requests = Behaviour()
    """An operation on a single key uses Range, Put or DeleteRange, and not a transaction."""
    nested_transactions = Behaviour()
    """Each transaction is the only step of another one."""
    key_ranges = Behaviour()
    """Reads, comparisons and deletions name a range that has only their key."""
    leased_keys = Behaviour()
    """Each write attaches its key to the client's lease."""
    large_values = LargeValues(size_kib=16, limit_kib=750)  # a cas has two values, and a request 1.5 MiB
    revision_guards = Behaviour(workloads=["list-append", "rw-register", "bank"])
    """A transaction compares the revisions of the keys that it has read, and not their values."""
    past_reads = Behaviour(workloads=["watch", "dumps"])
    """Every third change also reads its keys at the revision of the client's last change. Among the commands,
    transactions may read any revision."""
    paged_snapshots = Behaviour(workloads=["watch"])
    """A snapshot reads one key at a time, and all but the first one at a past revision."""
    progress_requests = Behaviour(workloads=["watch"])
    """Each new watch asks for its progress."""
    shared_connections = Behaviour(workloads=["watch"])
    """Each watch shares its connection with others."""
    crowded_connections = Behaviour(workloads=["watch"])
    """Some watches share their connection with hundreds, whose key never changes."""
    leader_required = Behaviour(workloads=["watch"])
    """Half of the watches end once their node has no leader."""

    _watch: Watch | None = None
    _last_read: Mapping[str, tuple[Any, int]] = {}
    """The value and the revision of each key."""
    _last_change = 0
    _changes = 0

    @cached_property
    def _connection(self) -> HTTPConnection:
        return HTTPConnection(self.node.host, self.node.port, timeout=TIMEOUT_S)

    @cached_property
    def _lease(self) -> str:
        return str(self._ask("lease/grant", TTL=LONG_LEASE_S)["ID"])

    def _single(self, key: str) -> dict[str, str]:
        """The fields of a request that name this encoded key."""
        return {"key": key, "range_end": successor(key)} if self.key_ranges else {"key": key}

    def _stored(self, value: Any) -> str:
        return plain(self.padded(json.dumps(value)))

    def _put(self, key: str, value: Any) -> tuple[str, Any]:
        lease = {"lease": self._lease} if self.leased_keys else {}
        return "put", {"key": key, "value": self._stored(value), **lease}

    def close(self) -> None:
        self._close_watch()
        self._connection.close()

    def _close_watch(self) -> None:
        if self._watch is not None:
            self._watch.close()
        self._watch = None

    def _ask(self, path: str, **asked: Any) -> Any:
        try:
            return ask(self.node, path, over=self._connection, **asked)
        except HTTPError as error:
            if error.code == 400 and "required revision" in (message := json.load(error)["message"]):
                raise Refused(message) from None  # it has been compacted, or does not exist yet
            raise

    def _transact(self, steps: Sequence[tuple[str, Any]], guards: Sequence[Any] = ()) -> tuple[int, Any]:
        """Carries out steps such as `("put", {...})`. Returns the store's revision and the response to each
        step, or None in their place if a guard has failed."""
        if self.plain_requests and len(steps) == 1 and not guards:
            [(kind, request)] = steps
            answer = self._ask(f"kv/{kind.replace('_', '')}", **request)
            return revision_of(answer), [answer]
        asked = {"compare": guards, "success": [{f"request_{kind}": request} for kind, request in steps]}
        if self.nested_transactions:
            answer = self._ask("kv/txn", success=[{"request_txn": asked}])
            outcome = answer["responses"][0]["response_txn"]
        else:
            answer = outcome = self._ask("kv/txn", **asked)
        if "succeeded" not in outcome:
            return revision_of(answer), None
        parts = zip(steps, outcome.get("responses", ()), strict=True)
        return revision_of(answer), [part[f"response_{kind}"] for (kind, _), part in parts]

    def read_all(self, keys: Sequence[str]) -> Sequence[Any]:
        stale = self.level == "serializable"
        steps = [("range", {**self._single(encoded(key)), "serializable": stale}) for key in keys]
        _, reads = self._transact(steps)
        found: dict[str, tuple[Any, int]] = dict.fromkeys(keys, (None, 0))
        for key, read in zip(keys, reads, strict=True):
            for entry in read.get("kvs", ()):
                found[key] = decoded(entry["value"], self.unpadded), int(entry["mod_revision"])
        self._last_read = found
        self.positions = {key: revision for key, (_, revision) in found.items() if revision}
        return [found[key][0] for key in keys]

    def write_if(self, old: Mapping[str, Any], new: Mapping[str, Any], *fences: Mapping[str, Any]) -> bool:
        guards = [self._single(encoded(key)) | self._unchanged(key, value) for key, value in old.items()]
        puts = [self._put(encoded(key), value) for key, value in new.items()]
        revision, responses = self._transact(puts, [*guards, *fences])
        self.positions = dict.fromkeys(new, revision)
        return responses is not None

    def _unchanged(self, key: str, value: Any) -> dict[str, Any]:
        if value is None:
            return {"target": "CREATE"}  # its creation has revision 0
        read, revision = self._last_read.get(key, (None, 0))
        if self.revision_guards and read == value:
            return {"target": "MOD", "mod_revision": revision}
        return {"target": "VALUE", "value": self._stored(value)}

    def change(self, values: Mapping[str, Any]) -> int | None:
        steps: list[tuple[str, Any]] = []
        self._changes += 1
        if self.past_reads and self._changes % 3 == 0:
            steps += [("range", {"key": plain(key), "revision": self._last_change}) for key in values]
        for key, value in values.items():
            if value is None:
                steps.append(("delete_range", self._single(plain(key))))
            else:
                steps.append(self._put(plain(key), value))
        self._last_change, responses = self._transact(steps)
        has_written = any(value is not None for value in values.values())
        has_deleted = any("deleted" in response for response in responses)
        return self._last_change if has_written or has_deleted else None

    def snapshot(self, prefix: str) -> tuple[int, dict[str, Any]]:
        asked: dict[str, Any] = {**span(prefix), "serializable": self.level == "serializable"}
        if self.paged_snapshots:
            asked["limit"] = 1
        page = self._ask("kv/range", **asked)
        revision, entries = revision_of(page), page.get("kvs", [])
        while page.get("more"):
            following = successor(entries[-1]["key"])
            page = self._ask("kv/range", **{**asked, "key": following, "revision": revision})
            entries += page.get("kvs", [])
        events = [as_event({"kv": entry}, self.unpadded) for entry in entries]
        return revision, {key: value for key, value, _ in events}

    def watch(self, prefix: str, after: int) -> None:
        self._close_watch()
        request = {**span(prefix), "start_revision": after + 1, "progress_notify": True}
        further: list[dict[str, Any]] = []
        if self.shared_connections:
            further += [{"create_request": request}] * SIBLINGS
        if self.crowded_connections and random() < CROWDED_SHARE:
            further += [{"create_request": {"key": plain("quiet"), "start_revision": after + 1}}] * CROWD
        if self.progress_requests:
            further.append({"progress_request": {}})
        headers = {"Grpc-Metadata-Hasleader": "true"} if self.leader_required and random() < 0.5 else {}
        self._watch = Watch(self.node, request, further, headers)

    def poll_watch(self) -> list[dict[str, Any]]:
        if self._watch is None or self._watch.has_ended:
            raise Refused("no watch is open")
        return self._watch.poll(self.unpadded)

    def compact(self, revision: int) -> None:
        self._ask("kv/compaction", revision=revision)

    def acquire(self, key: str) -> int | bool:
        """Waits for the lock, which etcd 3.4 also grants to clients whose lease has expired meanwhile
        (etcd-io/etcd#11456). The fencing token shows that the key of the lock is still there."""
        lease = self._ask("lease/grant", TTL=LEASE_S)["ID"]
        self.lock = self._ask("lock/lock", name=encoded(key), lease=lease)["key"]
        if self.database.locks != "fenced":
            return True
        found = self._ask("kv/range", key=self.lock)
        return int(found["kvs"][0]["create_revision"]) if "kvs" in found else False

    def release(self, key: str) -> None:
        self._ask("lock/unlock", key=self.lock)

    def script(self, random: Random) -> list[str]:
        return (commands.with_past_reads if self.past_reads else commands.script)(random)

    def execute(self, space: Namespace, command: str) -> None:
        self._key_prefix(space).execute(command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        return self._key_prefix(space).dump()

    def is_caught_up(self, space: Namespace) -> bool:
        self._key_prefix(space).catch_up()
        return True

    def _key_prefix(self, space: Namespace) -> KeyPrefix:
        return KeyPrefix(partial(ask, self.node, over=self._connection), space)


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


def ask(node: Node, path: str, *, over: HTTPConnection | None = None, **asked: Any) -> Any:
    """Sends a request `over` a connection that is kept, or else over one of its own. It is never sent twice.
    Raises `HTTPError` if etcd responds with an error."""
    if over is None:
        with closing(HTTPConnection(node.host, node.port, timeout=TIMEOUT_S)) as connection:
            return ask(node, path, over=connection, **asked)
    return post(over, path, asked, trace_headers())


def post(over: HTTPConnection, path: str, request: Mapping[str, Any], headers: Mapping[str, str]) -> Any:
    """The same with headers of the caller's own."""
    if _was_closed(over):
        over.close()  # the request opens it again
    try:
        over.request("POST", f"/v3/{path}", json.dumps(request).encode(), headers)
        response = over.getresponse()
        body = response.read()
    except BaseException:
        over.close()
        raise
    if response.status != 200:
        url = f"http://{over.host}:{over.port}/v3/{path}"
        raise HTTPError(url, response.status, response.reason, response.msg, BytesIO(body))
    return json.loads(body)


def _was_closed(connection: HTTPConnection) -> bool:
    """Whether the node has closed an idle connection. A request over it would have an unknown outcome."""
    if connection.sock is None:
        return False
    readable = poll()
    readable.register(connection.sock, POLLIN)
    return bool(readable.poll(0))


def encoded(value: object) -> str:
    return b64encode(json.dumps(value).encode()).decode()


def decoded(stored: str, unpadded: Callable[[str], str]) -> Any:
    return json.loads(unpadded(b64decode(stored).decode()))


def successor(key: str) -> str:
    """The smallest encoded key after this one."""
    return b64encode(b64decode(key) + b"\0").decode()


def plain(key: str) -> str:
    """Unlike `encoded`, this keeps the prefixes of a key."""
    return b64encode(key.encode()).decode()


def span(prefix: str) -> dict[str, str]:
    return {"key": plain(prefix), "range_end": plain(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


def revision_of(answer: Mapping[str, Any]) -> int:
    return int(answer["header"]["revision"])


def as_event(event: Mapping[str, Any], unpadded: Callable[[str], str] = str) -> tuple[str, Any, int]:
    entry = event["kv"]
    value = None if event.get("type") == "DELETE" else decoded(entry["value"], unpadded)
    return b64decode(entry["key"]).decode(), value, int(entry["mod_revision"])
