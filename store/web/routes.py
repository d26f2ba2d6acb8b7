"""Translates HTTP requests into requests to the node, and responses into HTTP replies. No I/O but `ask`.

    GET    /healthz                     200 if the node serves, else 503 and the reason
    GET    /status                      the status of the node as JSON
    GET    /metrics                     the status and counters for Prometheus
    GET    /kv/KEY?level=&stale_ms=     the value unchanged; other kinds of data as JSON
    GET    /kv/KEY?revision=&wait_ms=   the same with X-Revision, once that differs from the given one
    PUT    /kv/KEY?level=&ttl_ms=&expect=&absent=&revision=    the body is the value; the rest are conditions
    DELETE /kv/KEY?level=&expect=&revision=
    POST   /kv/KEY?level=&revision=     JSON: {"incr": 1}, {"ttl_ms": 5}, {"add": [..], "remove": [..]}, or
                                        {"set": {..}}
    POST   /txn?commit=                 JSON: [["read", "a"], ["write", "b", "5"], ..]; {"values": [..]}
    GET    /kv?prefix=&after=&before=&limit=&level=&revision   a line of JSON for each key, and a last one
    DELETE /kv?prefix=&level=           {"deleted": 3}
    GET    /watch?prefix=&cursor=&wait_ms=           a line of JSON for each changed key, and a last one
    POST   /locks/NAME?ttl_ms=&wait_ms= {"token": 7}; with ?token=, PUT renews and DELETE releases
    GET    /locks/NAME                  the holder
    POST   /streams/KEY?expect_version=  JSON: {"type": "paid", "data": 5, "id": ".."}; {"version": 1}
    GET    /streams/KEY?after=&as_of_ms=&limit=      a line of JSON for each event, and a last one
    POST   /streams?prefix=&limit=&wait_ms=          JSON: the position, {} at first; the events after it, a
                                         line each, and {"position": {..}}

KEY may contain slashes. The default level depends on the key's bucket. Siblings come with the header
X-Context, for the PUT or DELETE that replaces them, and the value for stale_ms with X-Age-Ms. All requests
accept ?timeout_ms=. HEAD works like GET, and OPTIONS returns the allowed methods. Replies name the cluster in
X-Cluster-Id, and a request with that header is refused by any other cluster.
"""

from __future__ import annotations

import logging
import re
import traceback
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, cast, get_args
from urllib.parse import unquote_to_bytes

import msgspec

from stormcellar.store.client.errors import BadRequest, Lost, NotServed, StoreError, refusal
from stormcellar.store.client.jsonform import (
    accesses_of,
    context_json,
    context_of,
    entry_json,
    failure_json,
    not_serving_reason,
    read_json,
    value_of,
    values_json,
)
from stormcellar.store.client.operations import LEVEL, TIMEOUT_S, Operations
from stormcellar.store.client.other_level import opposite, other_level
from stormcellar.store.client.watches import Entry
from stormcellar.store.core.messages import (
    BATCH_MAX,
    COUNT_MAX,
    OTHER_CLUSTER,
    TIMEOUT_MS_MAX,
    TTL_MS_MAX,
    Access,
    Body,
    CommitWay,
    Found,
    FoundSiblings,
    Identity,
    ReadResponse,
    Request,
    Response,
    Scan,
    Scanned,
)
from stormcellar.store.core.other_cluster import id_text, refusal_of
from stormcellar.store.logs import event
from stormcellar.store.net.wire import WireError, request_frame
from stormcellar.store.web import coordination, streams
from stormcellar.store.web.coordination import REVISION_MAX
from stormcellar.store.web.messages import (
    LINES,
    HttpReply,
    HttpRequest,
    Parameters,
    Refusal,
    json_reply,
    text_of,
)

_log = logging.getLogger(__name__)

Ask = Callable[[Body, float], Awaitable[Response]]
Exposition = Callable[[Mapping[str, Any]], bytes]

STATUS: Final[Mapping[str, int]] = {
    "bad-request": 400,
    "forbidden": 403,
    "mismatch": 409,
    OTHER_CLUSTER: 410,
    "locked": 423,
    "unavailable": 503,
    "overloaded": 503,
    "disk-full": 507,
    "too-large": 413,
    "timeout": 504,
    "contended": 504,
    "disk": 500,
    "internal": 500,
}
"""The status for each code of a failure. After 504 and 500, the request may have had an effect."""
AGAIN: Final = ("unavailable", "overloaded", "locked")
METHODS: Final[Mapping[str, str]] = {
    "/healthz": "GET, HEAD, OPTIONS",
    "/status": "GET, HEAD, OPTIONS",
    "/metrics": "GET, HEAD, OPTIONS",
    "/txn": "POST, OPTIONS",
    "/kv": "GET, HEAD, DELETE, OPTIONS",
    "/kv/": "GET, HEAD, PUT, POST, DELETE, OPTIONS",
    "/streams": "POST, OPTIONS",
    "/streams/": "GET, HEAD, POST, OPTIONS",
    "/watch": "GET, HEAD, OPTIONS",
    "/locks/": "GET, HEAD, PUT, POST, DELETE, OPTIONS",
}
CHANGES: Final = (("incr",), ("ttl_ms",), ("set",), ("add",), ("remove",), ("add", "remove"))
"""The allowed fields in the body of a POST."""
BYTES: Final = "application/octet-stream"
PROMETHEUS: Final = "text/plain; version=0.0.4; charset=utf-8"
SCAN_LIMIT: Final = 100
HINT_S: Final = 0.5
"""The time to look for a missing key at another level."""
HEALTH_S: Final = 2.0
CUT_OFF: Final = "it is cut off from the other nodes, or too many of them are down"
DISK_HANGS: Final = "its disk hangs"
CLUSTER: Final = "x-cluster-id"
CONTEXT: Final = "x-context"
AGE: Final = "x-age-ms"
REVISION: Final = "x-revision"
EXPIRES: Final = "x-expires-ms"

_PARAMETERS: Final = frozenset({"level", "timeout_ms"})
_GET_PARAMETERS: Final = _PARAMETERS | {"stale_ms", "revision", "wait_ms"}
_PUT_PARAMETERS: Final = _PARAMETERS | {"ttl_ms", "expect", "absent", "revision"}
_SCAN_PARAMETERS: Final = _PARAMETERS | {"prefix", "after", "before", "limit", "revision"}
_TXN_PARAMETERS: Final = frozenset({"commit", "timeout_ms"})
_ALLOWED: Final = {
    "GET": _GET_PARAMETERS,
    "HEAD": _GET_PARAMETERS,
    "PUT": _PUT_PARAMETERS,
    "DELETE": _PARAMETERS | {"expect", "revision"},
    "POST": _PARAMETERS | {"revision"},
}


class OwnNode(Operations):
    """The client's methods over the node that got the HTTP request."""

    def __init__(self, ask: Ask) -> None:
        self._ask_node = ask

    async def request(self, body: Body, timeout_s: float = TIMEOUT_S) -> Response:
        try:
            request_frame(Request(1, 1, body))
        except WireError as error:
            raise Refusal(400, str(error)) from None
        return await self._ask_node(body, timeout_s)

    async def scan_once(self, body: Scan, timeout_s: float) -> Scanned:
        return await self._ask(body, Scanned, timeout_s)

    def _unexpected(self, body: Body, response: Response) -> StoreError:
        return Lost(f"the node answered with a {type(response).__name__}")


class Routes:
    """`ask` sends a request to the node, `exposition` formats its status as metrics, and `level` returns the
    default level for a key. `may_exist` says whether a key is worth reading at a level, only to give a
    hint. `identity` returns the node's."""

    def __init__(
        self,
        ask: Ask,
        exposition: Exposition,
        level: Callable[[str], str],
        may_exist: Callable[[str, str], bool] = lambda key, level: True,
        disk_hangs: Callable[[], bool] = lambda: False,
        identity: Callable[[], Identity] = Identity,
    ) -> None:
        self._identity = identity
        self._disk_hangs = disk_hangs
        self._may_exist = may_exist
        self._store = OwnNode(ask)
        self._exposition = exposition
        self._usual_level = level

    async def reply(self, request: HttpRequest) -> HttpReply:
        """Raises `Refusal`, and nothing else, whatever the request contains."""
        cluster_id = self._identity().cluster_id
        self._store.known_cluster.learn(cluster_id)
        reply = await self._reply_or_failure(request)
        if not cluster_id:
            return reply
        return reply._replace(headers=(*reply.headers, (CLUSTER, id_text(cluster_id))))

    def _check_cluster(self, given: str) -> None:
        if not re.fullmatch("[0-9a-f]{16}", given):
            raise Refusal(
                400, f"header {CLUSTER} has 16 hexadecimal digits, as in a reply, not {given[:40]!r}"
            )
        remedy = "forget the revisions and tokens that you have, and read again"
        if refused := refusal_of(1, "the request", int(given, 16), self._identity(), remedy):
            raise refusal(refused)

    async def _reply_or_failure(self, request: HttpRequest) -> HttpReply:
        try:
            if CLUSTER in request.headers:
                self._check_cluster(request.headers[CLUSTER])
            return await self._reply(request)
        except NotServed as error:
            code, text = error.code, str(error).removeprefix(f"{error.code}: ")
            status = STATUS.get(code, 500)
            if status == 409 and request.method == "PUT" and "if-none-match" in request.headers:
                status = 412
            again = (("Retry-After", "1"),) if code in AGAIN else ()
            return json_reply(status, failure_json(code, text, error.definite), again)
        except BadRequest as error:
            raise Refusal(400, str(error)) from None
        except StoreError as error:
            code = "timeout" if isinstance(error, Lost) else "disk"
            return json_reply(500, failure_json(code, str(error), False))
        except Refusal:
            raise
        except Exception as error:  # no request may end the node
            event(_log, logging.ERROR, "request-crashed", traceback=traceback.format_exc(limit=-20))
            return json_reply(500, failure_json("internal", f"a bug in this node: {error!r:.300}", False))

    async def _reply(self, request: HttpRequest) -> HttpReply:
        name, raw_key = split_path(request.path)
        allowed = METHODS.get(name)
        if request.method == "OPTIONS" and (allowed or request.path in (b"*", b"")):
            return HttpReply(204, "", b"", (("Allow", allowed or METHODS["/kv/"]),))
        if allowed is None:
            raise Refusal(404, f"unknown path; known are {', '.join(METHODS)}NAME")
        if request.method not in allowed.split(", "):
            raise Refusal(405, f"{name} takes {allowed}", (("Allow", allowed),))
        match name:
            case "/healthz":
                why = await self._why_unhealthy()
                return json_reply(503 if why else 200, {"serves": not why, "why": why})
            case "/status":
                return json_reply(200, await self._status())
            case "/metrics":
                return HttpReply(200, PROMETHEUS, self._exposition(await self._status()))
            case "/kv" if request.method == "DELETE":
                return await self._delete_prefix(request.parameters(_PARAMETERS | {"prefix"}))
            case "/watch":
                return await coordination.watch(self._store, request)
            case "/locks/":
                return await coordination.lock(
                    self._store, request, text_of(unquote_to_bytes(raw_key), "the name")
                )
            case "/kv":
                return await self._scan(request.parameters(_SCAN_PARAMETERS))
            case "/txn":
                return await self._transact(request, request.parameters(_TXN_PARAMETERS))
            case "/kv/":
                return await self._of_key(request, text_of(unquote_to_bytes(raw_key), "the key"))
        return await streams.reply(self._store, request, text_of(unquote_to_bytes(raw_key), "the stream"))

    async def _why_unhealthy(self) -> str:
        if self._disk_hangs():
            return DISK_HANGS
        status = await self._store.status(HEALTH_S)
        return not_serving_reason(status) or (CUT_OFF if status.get("cut_off") else "")

    async def _status(self) -> dict[str, Any]:
        try:
            return await self._store.status()
        except NotServed:
            raise Refusal(503, "the node does not answer") from None

    async def _scan(self, parameters: Parameters) -> HttpReply:
        prefix, after = parameters.text("prefix"), parameters.text("after")
        limit, level = parameters.number("limit", SCAN_LIMIT, 1, BATCH_MAX), self._level(parameters, prefix)
        body = Scan(prefix, after, limit, level, False, parameters.text("before"), "revision" in parameters)
        scanned = await self._store.scan_once(body, parameters.timeout_s)
        lines = [
            entry_json(Entry.of(key, held))
            if body.revisions and type(held) is Found
            else {"key": key} | read_json(held)
            for key, held in scanned.items
        ]
        end = {"more": scanned.more, "cost": scanned.cost}
        return HttpReply(200, LINES, msgspec.json.Encoder().encode_lines([*lines, end]))

    async def _delete_prefix(self, parameters: Parameters) -> HttpReply:
        prefix = parameters.text("prefix")
        count = await self._store.delete_prefix(prefix, self._level(parameters, prefix), parameters.timeout_s)
        return json_reply(200, {"deleted": count})

    async def _transact(self, request: HttpRequest, parameters: Parameters) -> HttpReply:
        way = parameters.get("commit", b"consensus").decode(errors="replace")
        if way not in get_args(CommitWay):
            raise Refusal(400, f"commit is one of {', '.join(get_args(CommitWay))}")
        try:
            accesses = accesses_of(request.json())
        except ValueError as error:
            raise Refusal(400, str(error)) from None
        values = await self._store.transact(accesses, cast(CommitWay, way), parameters.timeout_s)
        return json_reply(200, {"values": values_json(values)})

    async def _of_key(self, request: HttpRequest, key: str) -> HttpReply:
        parameters = request.parameters(_ALLOWED[request.method])
        if _has_condition(request):
            parameters["absent"] = b""
        at: dict[str, Any] = {"level": self._level(parameters, key), "timeout_s": parameters.timeout_s}
        if len(parameters.keys() & {"expect", "absent", "revision"}) > 1:
            raise Refusal(400, "use only one of expect, absent and revision")
        if parameters.keys() & {"revision", "wait_ms"}:
            return await self._by_revision(request, key, parameters, at["level"])
        if request.method in ("GET", "HEAD"):
            stale_ms = parameters.number("stale_ms", 0, 0, TIMEOUT_MS_MAX)
            reply = _found(await self._store.read(key, **at, stale_ms=stale_ms), "stale_ms" in parameters)
            return await self._with_hint(reply, key, **at)
        if request.method == "POST":
            return await self._change(key, request.json(), at)
        ttl_ms = parameters.number("ttl_ms", 0, 0, TTL_MS_MAX)
        if request.method == "DELETE" and "expect" in parameters:
            _check_linearizable("expect", at["level"])
            steps = [Access("expect", key, parameters["expect"]), Access("delete", key)]
            await self._store.transact(steps, timeout_s=parameters.timeout_s)
        elif request.method == "DELETE":
            await self._store.delete(key, **at, context=_context(request))
        elif "expect" in parameters or "absent" in parameters:
            await self._store.cas(key, parameters.get("expect"), request.body, **at, ttl_ms=ttl_ms)
        else:
            await self._store.put(key, request.body, **at, ttl_ms=ttl_ms, context=_context(request))
        return HttpReply(204, "", b"")

    async def _with_hint(self, reply: HttpReply, key: str, level: str, timeout_s: float) -> HttpReply:
        """Adds the level at which a missing key exists."""
        if reply.status != 404 or not self._may_exist(key, opposite(level)):
            return reply
        other = await other_level(self._store, key, level, min(timeout_s, HINT_S))
        if other is None:
            return reply
        return json_reply(404, msgspec.json.decode(reply.body) | {"other_level": other[0]}, reply.headers)

    async def _by_revision(
        self, request: HttpRequest, key: str, parameters: Parameters, level: str
    ) -> HttpReply:
        """`revision` without a number is no condition, and only asks for the header."""
        _check_linearizable("a revision", level)
        if "stale_ms" in parameters or CONTEXT in request.headers:
            raise Refusal(400, f"stale_ms and {CONTEXT} do not go with revision or wait_ms")
        if request.method in ("GET", "HEAD"):
            entry = await coordination.changed_entry(self._store, key, parameters)
            reply = await self._with_hint(
                _found(Found(0, entry.value), False), key, level, parameters.timeout_s
            )
            expires = ((EXPIRES, str(entry.expires_ms)),) if entry.expires_ms else ()
            return reply._replace(headers=((REVISION, str(entry.revision)), *expires))
        is_asked = request.method == "PUT" and not parameters["revision"]
        revision, timeout_s = (
            0 if is_asked else parameters.number("revision", 0, 0, REVISION_MAX),
            parameters.timeout_s,
        )
        if request.method == "PUT":
            ttl_ms = parameters.number("ttl_ms", 0, 0, TTL_MS_MAX)
            condition = None if is_asked else revision
            written = await self._store.put_if(key, request.body, condition, timeout_s, ttl_ms=ttl_ms)
            return HttpReply(204, "", b"", ((REVISION, str(written)),))
        if request.method == "DELETE":
            await self._store.delete_if(key, revision, timeout_s)
        else:
            await self._store.expire(key, _ttl_ms(request.json()), timeout_s, revision=revision)
        return HttpReply(204, "", b"")

    async def _change(self, key: str, given: Any, at: Mapping[str, Any]) -> HttpReply:
        if not isinstance(given, dict) or tuple(sorted(given)) not in CHANGES:
            allowed = '{"incr": 1}, {"add": [..], "remove": [..]}, {"set": {..}}, or {"ttl_ms": 5000}'
            raise Refusal(400, f"a POST takes {allowed}")
        if "incr" in given:
            by = given["incr"]
            if type(by) is not int or abs(by) > COUNT_MAX:
                raise Refusal(400, f"field 'incr' is a whole number from -{COUNT_MAX} to {COUNT_MAX}")
            if (count := await self._store.incr(key, by, **at)) is not None:
                return json_reply(200, {"count": count})
        elif "ttl_ms" in given:
            _check_linearizable("a new TTL", at["level"])
            await self._store.expire(key, _ttl_ms(given), at["timeout_s"])
        elif "set" in given:
            fields = _of_type(given, "set", dict, 'an object, as {"name": "value", "removed": null}')
            changed = {name: None if to is None else _value(f"set.{name}", to) for name, to in fields.items()}
            await self._store.change_fields(key, changed, **at)
        else:
            await self._store.change_elements(key, _elements(given, "add"), _elements(given, "remove"), **at)
        return HttpReply(204, "", b"")

    def _level(self, parameters: Parameters, key: str) -> str:
        return parameters.text("level") if "level" in parameters else self._usual_level(key)


def split_path(path: bytes) -> tuple[str, bytes]:
    """The path's name in `METHODS`, if it has one, and the encoded key."""
    first, slash, key = path.lstrip(b"/").partition(b"/")
    if slash and (name := f"/{unquote_to_bytes(first).decode('latin-1')}/") in METHODS:
        return name, key
    return "/" + unquote_to_bytes(path.strip(b"/")).decode("latin-1"), b""


def _has_condition(request: HttpRequest) -> bool:
    """Whether a change has "If-None-Match: *", which means `absent`. Raises `Refusal` for entity tags."""
    given = [request.headers.get(name) for name in ("if-match", "if-none-match")]
    if given == [None, None] or request.method in ("GET", "HEAD"):
        return False
    if request.method == "PUT" and given == [None, "*"]:
        return True
    raise Refusal(
        412, "keys have no entity tags; a PUT takes If-None-Match: *, ?absent, ?expect=VALUE or ?revision=N"
    )


def _check_linearizable(subject: str, level: str) -> None:
    if level != LEVEL:
        raise Refusal(400, f"{subject} is for level {LEVEL}, not {level!r:.60}")


def _ttl_ms(given: Any) -> int:
    match given:
        case {"ttl_ms": int(ttl_ms)} if len(given) == 1 and type(ttl_ms) is int and 0 <= ttl_ms <= TTL_MS_MAX:
            return ttl_ms
    raise Refusal(400, f'a new TTL is {{"ttl_ms": N}}, with a whole number from 0 (none) to {TTL_MS_MAX}')


def _elements(given: Mapping[str, Any], field: str) -> tuple[bytes, ...]:
    elements = _of_type(given, field, list, 'an array, as ["a", "b"]') if field in given else []
    return tuple([_value(f"{field}[{at}]", element) for at, element in enumerate(elements)])


def _of_type(given: Mapping[str, Any], field: str, kind: type, allowed: str) -> Any:
    if not isinstance(given[field], kind):
        raise Refusal(400, f"field {field!r} is {allowed}")
    return given[field]


def _value(field: str, given: Any) -> bytes:
    try:
        return value_of(given)
    except ValueError as error:
        raise Refusal(400, f"field {field[:40]!r}: {error}") from None


def _found(found: ReadResponse, shows_age: bool) -> HttpReply:
    match found:
        case Found(_, value, age_ms):
            age = ((AGE, str(age_ms)),) if shows_age else ()
            if value is None:
                return json_reply(404, {"value": None}, age)
            return HttpReply(200, BYTES, value, age)
        case FoundSiblings(_, values, context):
            header = ((CONTEXT, context_json(context)),)
            if len(values) == 1:
                return HttpReply(200, BYTES, values[0], header)
            return json_reply(300 if values else 404, read_json(found), header)
    return json_reply(200, read_json(found))


def _context(request: HttpRequest) -> bytes:
    try:
        return context_of(request.headers.get(CONTEXT, ""))
    except ValueError as error:
        raise Refusal(400, f"header {CONTEXT}: {error}") from None
