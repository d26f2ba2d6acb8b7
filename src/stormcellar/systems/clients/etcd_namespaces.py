"""Sends etcd's commands, and dumps a namespace: a prefix of keys, two leases, a user and a role."""

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import Any
from urllib.error import HTTPError

from stormcellar.systems import Namespace, Refused
from stormcellar.systems.clients.long_values import abridged

BYTES_FIELDS = ("key", "range_end", "value")
LEASES = ("L1", "L2")
REFUSALS = (3, 5, 6, 7, 8, 9, 11, 12, 16)
"""The codes of gRPC that etcd only uses for a request which is over, unlike `Unavailable` or `Unknown`."""
UNCODED_REFUSALS = ("election: no leader", "etcdserver: requested lease not found")
"""The services for locks and elections give all their errors the code `Unknown`."""
VERSIONS_CHECKED = 3
_LETTERS = re.compile(r"x\*(\d+)")


class KeyPrefix:
    """One namespace at one node. `ask` sends a request to that node."""

    def __init__(self, ask: Callable[..., Any], space: Namespace) -> None:
        self._send, self._space = ask, space
        self._lease_ids = {name: str(10 * space.number + at) for at, name in enumerate(LEASES, 1)}

    def execute(self, command: str) -> None:
        path, _, body = command.partition(" ")
        text = _LETTERS.sub(lambda found: "x" * int(found[1]), body.replace("NS", self._space))
        in_base64 = BYTES_FIELDS if path.startswith("auth/") else (*BYTES_FIELDS, "name")
        self._ask(
            path, **json.loads(text or "{}", object_hook=lambda fields: self._encoded(fields, in_base64))
        )

    def catch_up(self) -> None:
        """A linearizable read, before which the node applies all earlier changes."""
        self._revision()

    def dump(self) -> dict[str, Any]:
        """Only the leader knows the TTL and the keys of a lease. All else is the node's own."""
        everything = {"key": _base64(f"{self._space}/"), "range_end": _base64(f"{self._space}0")}
        entries = self._ask("kv/range", **everything, serializable=True).get("kvs", ())
        keys = [b64decode(entry["key"]) for entry in entries]
        assert keys == sorted(set(keys)), "a range does not have each key once, in ascending order"
        for entry in entries:
            self._check_history(entry)
        known = {lease["ID"] for lease in self._ask("lease/leases").get("leases", ())}
        return {
            "keys": {self._shown(entry["key"]): self._entry(entry) for entry in entries},
            "leases": {name: self._lease(id) for name, id in self._lease_ids.items() if id in known},
            "users": self._definition("user", "name", "u1", "roles"),
            "roles": self._definition("role", "role", "r1", "perm"),
        }

    def _encoded(self, fields: dict[str, Any], in_base64: tuple[str, ...]) -> dict[str, Any]:
        for name, value in fields.items():
            if name in in_base64:
                fields[name] = _base64(value)
            elif value in LEASES:
                fields[name] = self._lease_ids[value]
            elif isinstance(value, str) and value.startswith("now-"):
                fields[name] = max(1, self._revision() - int(value.removeprefix("now-")))
        return fields

    def _revision(self) -> int:
        return int(self._ask("kv/range", key=_base64(self._space))["header"]["revision"])

    def _entry(self, entry: dict[str, Any]) -> dict[str, Any]:
        leases = {id: name for name, id in self._lease_ids.items()}
        revisions = f"created at {entry['create_revision']}, modified at {entry['mod_revision']}"
        counters = {"version": int(entry["version"]), "revisions": revisions}
        lease = entry.get("lease", "")
        return {
            "value": abridged(b64decode(entry.get("value", ""))),
            "lease": leases.get(lease, lease),
            **counters,
        }

    def _check_history(self, entry: dict[str, Any]) -> None:
        """Each of the latest versions of a key must follow the one before, unless that has been compacted.
        The history is no part of the dump, because any client may compact it at any time."""
        for _ in range(min(VERSIONS_CHECKED, int(entry["version"]) - 1)):
            revision = int(entry["mod_revision"]) - 1
            try:
                past = self._ask("kv/range", key=entry["key"], revision=revision, serializable=True)
            except Refused as error:
                if "compacted" in str(error):
                    return
                raise AssertionError(f"a past revision cannot be read: {error}") from None
            [earlier] = past.get("kvs") or [{}]
            assert (earlier.get("version"), earlier.get("create_revision")) == (
                str(int(entry["version"]) - 1),
                entry["create_revision"],
            ), (
                f"a past revision is wrong: {self._shown(entry['key'])} has version {entry['version']} since "
                f"revision {revision + 1}, but had {earlier.get('version', 'none')} just before"
            )
            entry = earlier

    def _lease(self, id: str) -> dict[str, Any]:
        lease = self._ask("lease/timetolive", ID=id, keys=True)
        return {"ttl": lease.get("grantedTTL"), "keys": sorted(map(self._shown, lease.get("keys", ())))}

    def _definition(self, kind: str, field: str, name: str, part: str) -> dict[str, Any]:
        """A user's roles or a role's permissions under its name, or nothing if it does not exist."""
        try:
            found = self._ask(f"auth/{kind}/get", **{field: f"{self._space}-{name}"})
        except Refused as error:
            if "not found" not in str(error):
                raise
            return {}
        return {name: {part: sorted(found.get(part, ()), key=str)}}

    def _shown(self, key: str) -> str:
        """The key as one part of a path, which is the same in every namespace: `NS/e1/7` is `root1.e1.7`."""
        return b64decode(key).decode().replace(self._space, "root1", 1).replace("/", ".")

    def _ask(self, path: str, **asked: Any) -> Any:
        """Raises `Refused`, or else `ConnectionError` if the request may still take effect."""
        try:
            return self._send(path, **asked)
        except HTTPError as error:
            body = error.read().decode(errors="replace")
            reply = json.loads(body) if body.startswith("{") else {}
            reason = reply.get("message", body)
            if reply.get("code") in REFUSALS or reason in UNCODED_REFUSALS or error.code == 404:
                raise Refused(reason) from None
        raise ConnectionError(f"{path} has an unknown outcome: {reason}")


def _base64(text: str) -> str:
    return b64encode(text.encode()).decode()
