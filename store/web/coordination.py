"""The HTTP requests for watches and locks, by the methods of the client.

A renewal without `ttl_ms` gives the lock the latest TTL above 10 seconds that its holder has named over HTTP,
or else 10 seconds. Such a long lock can outlast a restore, so its cluster is noted too, and any other refuses
its token.

When a client closes its connection, the node ends the wait, and does not take the lock for it. Requests with
`wait_ms` do not count towards the other connections, so they cannot keep out a renewal. `/watch` may repeat a
revision that the client already has.
"""

from __future__ import annotations

from base64 import urlsafe_b64decode, urlsafe_b64encode
from contextlib import suppress
from typing import Any, Final

import msgspec

from stormcellar.store.client.errors import Mismatch, OtherCluster, StoreError, WrongKind
from stormcellar.store.client.jsonform import entry_json, value_json
from stormcellar.store.client.leases import TTL_S, TTL_S_MIN
from stormcellar.store.client.lock_queue import key_beside
from stormcellar.store.client.operations import Operations
from stormcellar.store.client.watches import WAIT_S, Changes, Entry, check_growth
from stormcellar.store.core.messages import OTHER_CLUSTER, TIMEOUT_MS_MAX, TTL_MS_MAX, Access, Found
from stormcellar.store.core.other_cluster import other_cluster
from stormcellar.store.web.messages import LINES, HttpReply, HttpRequest, Parameters, Refusal, json_reply

REVISION_MAX: Final = (1 << 63) - 1
TTL_MS: Final = int(TTL_S * 1000)
_WATCH: Final = frozenset({"prefix", "cursor", "wait_ms", "timeout_ms"})
_OF_LOCKS: Final = {
    "GET": frozenset({"timeout_ms"}),
    "HEAD": frozenset({"timeout_ms"}),
    "POST": frozenset({"ttl_ms", "wait_ms", "timeout_ms"}),
    "PUT": frozenset({"token", "ttl_ms", "timeout_ms"}),
    "DELETE": frozenset({"token", "timeout_ms"}),
}


def _wait_s(parameters: Parameters) -> float:
    return parameters.number("wait_ms", 0, 0, TIMEOUT_MS_MAX) / 1000


async def changed_entry(store: Operations, key: str, parameters: Parameters) -> Entry:
    """The entry of `key` as soon as it has another revision than the given one, or after `wait_ms`. Without a
    number, the revision is the present one."""
    deadline = store.loop.now() + _wait_s(parameters)
    known = parameters.number("revision", 0, 0, REVISION_MAX) if parameters.get("revision") else None
    entry = await store.entry(key, parameters.timeout_s)
    known = entry.revision if known is None else known
    if "wait_ms" in parameters:
        check_growth(entry, known)
    changes = Changes(store, key, True, parameters.timeout_s)
    while entry.revision == known and (left_s := deadline - store.loop.now()) > 0:
        async for changed in changes.look(min(left_s, WAIT_S)):
            entry = changed
    return entry


async def watch(store: Operations, request: HttpRequest) -> HttpReply:
    """The keys that may have changed since the cursor. After a restart, they are the first page of all."""
    parameters = request.parameters(_WATCH)
    prefix, timeout_s = parameters.text("prefix"), parameters.timeout_s
    deadline = store.loop.now() + _wait_s(parameters)
    changes = Changes(store, prefix, False, timeout_s)
    try:
        changes.cursor = urlsafe_b64decode(parameters.get("cursor", b"") + b"==")
    except ValueError:
        raise Refusal(400, "cursor is the text from the last line of the previous reply") from None
    while True:
        watched = await changes.wait(min(deadline - store.loop.now(), WAIT_S))
        changes.cursor = watched.cursor
        if watched.restarts or watched.items or store.loop.now() >= deadline:
            break
    items, more = watched.items, False
    if watched.restarts:
        page = await store.scan_page(prefix, timeout_s=timeout_s, revisions=True)
        items, more = page.items, page.more
    lines: list[Any] = []
    for key, found in items:
        entry = Entry.of(key, found) if isinstance(found, Found) else await store.entry(key, timeout_s)
        lines.append(entry_json(entry))
    cursor = urlsafe_b64encode(changes.cursor).decode().rstrip("=")
    lines.append({"cursor": cursor, "restarts": watched.restarts, "more": more})
    return HttpReply(200, LINES, msgspec.json.Encoder().encode_lines(lines))


async def lock(store: Operations, request: HttpRequest, name: str) -> HttpReply:
    try:
        return await _lock(store, request, name, request.parameters(_OF_LOCKS[request.method]))
    except WrongKind as error:
        raise Refusal(400, str(error)) from None


async def _lock(store: Operations, request: HttpRequest, name: str, parameters: Parameters) -> HttpReply:
    timeout_s = parameters.timeout_s
    ttl_ms = parameters.number("ttl_ms", TTL_MS, int(TTL_S_MIN * 1000), TTL_MS_MAX)
    if request.method == "POST":
        given = request.json()  # as for every POST, so that no web page can send it
        if not (
            isinstance(given, dict) and given.keys() <= {"value"} and type(given.get("value", "")) is str
        ):
            raise Refusal(400, 'the body is {}, or {"value": "a text that names the holder"}')
        value, wait_s = given.get("value", "").encode(), _wait_s(parameters)
        wanted = store.election(name, value, ttl_ms / 1000, wait_s=wait_s, timeout_s=timeout_s)
        token = await wanted.acquire()
        try:
            if ttl_ms > TTL_MS:
                await _renew(store, name, token, ttl_ms, timeout_s)
        except BaseException:  # the client does not get the token
            with suppress(StoreError):
                await wanted.release()
            raise
        return json_reply(200, {"token": token})
    if request.method in ("GET", "HEAD"):
        leader = await store.leader(name, timeout_s)
        if leader is None:
            return json_reply(404, {"value": None})
        return json_reply(200, {"value": value_json(leader.value), "token": leader.token})
    if "token" not in parameters:
        raise Refusal(400, f"{request.method} needs the token that the POST returned, as ?token=7")
    token = parameters.number("token", 0, 1, REVISION_MAX)
    await _check_cluster(store, name, token, timeout_s)
    try:
        if request.method == "DELETE":
            await _release(store, name, token, timeout_s)
        else:
            if "ttl_ms" not in parameters:
                ttl_ms = await _noted(store, name, "ttl", token, timeout_s) or TTL_MS
            await _renew(store, name, token, ttl_ms, timeout_s)
    except Mismatch:
        raise Mismatch("mismatch", f"the lock {name!r:.100} has expired or was released") from None
    return HttpReply(204, "", b"")


async def _renew(store: Operations, name: str, token: int, ttl_ms: int, timeout_s: float) -> None:
    """A key only knows when it expires. So a TTL above the default is noted in a key beside the lock, for
    renewals that do not name it, and the cluster's id in another."""
    steps = [Access("revision", name, b"%d" % token), Access("ttl", name, b"%d" % ttl_ms)]
    if ttl_ms > TTL_MS:
        for subject, number in (("ttl", ttl_ms), ("cluster", store.known_cluster.id or 0)):
            note = key_beside(name, subject)
            steps += [Access("write", note, b"%d %d" % (token, number)), Access("ttl", note, b"%d" % ttl_ms)]
    await store.transact(steps, timeout_s=timeout_s)


async def _noted(store: Operations, name: str, subject: str, token: int, timeout_s: float) -> int:
    """The number that `_renew` has noted for this holder, or 0."""
    note = await store.get(key_beside(name, subject), timeout_s=timeout_s) or b""
    holder, _, number = note.partition(b" ")
    return int(number) if holder == b"%d" % token and number.isdigit() else 0


async def _check_cluster(store: Operations, name: str, token: int, timeout_s: float) -> None:
    its_id, own_id = await _noted(store, name, "cluster", token, timeout_s), store.known_cluster.id
    if its_id and own_id and its_id != own_id:
        reason = other_cluster("the token", its_id, own_id)
        raise OtherCluster(OTHER_CLUSTER, f"{reason}; the lock is lost, and is free once it has expired")


async def _release(store: Operations, name: str, token: int, timeout_s: float) -> None:
    await store.delete_if(name, token, timeout_s)
    with suppress(StoreError):  # it expires anyway
        if ttl_ms := await _noted(store, name, "ttl", token, timeout_s):
            note = key_beside(name, "ttl")
            steps = [Access("expect", note, b"%d %d" % (token, ttl_ms)), Access("delete", note)]
            steps.append(Access("delete", key_beside(name, "cluster")))
            await store.transact(steps, timeout_s=timeout_s)
