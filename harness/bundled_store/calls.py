"""Operations by name as messages of the bundled store. `library.py` has the longer ones.

The same messages are the interface of a `System` whose sessions have the method `request`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from stormcellar.harness.bundled_store.commands.client import OF_DUMPS, StoreClient
from stormcellar.harness.bundled_store.library import OF_LIBRARY, LibraryCalls
from stormcellar.harness.bundled_store.padding import PaddedSession
from stormcellar.harness.core.interfaces.calls import (
    Call,
    CallerWrapper,
    Refused,
    Siblings,
    Undecided,
    UnfitResult,
)
from stormcellar.harness.core.interfaces.cluster import NotSent, Session
from stormcellar.old_names import keep_attributes
from stormcellar.store.client import streams
from stormcellar.store.client.errors import NotServed, refusal
from stormcellar.store.client.operations import TIMEOUT_S, Operations, R
from stormcellar.store.core.messages import (
    DEFINITE,
    Access,
    Body,
    Cas,
    ChangeElements,
    Delete,
    Failed,
    Found,
    FoundCopies,
    FoundCount,
    FoundElements,
    FoundSiblings,
    Get,
    Increment,
    Inspect,
    Put,
    ReadResponse,
    Report,
    Response,
    Status,
    Transact,
    Transacted,
)

keep_attributes(__name__)

LINEARIZABLE: Final = "linearizable"
OF_STREAMS: Final = ("publish_after", "events", "follow")


def operations_at(level: str) -> tuple[str, ...]:
    """The operations that the store has at a level. `siblings`: a write takes the context of a read. Below
    `linearizable` a `cas` is a blind write, and a `txn` may consist of single reads and writes."""
    always = ("read", "write", "delete", "cas", "txn")
    convergent = ("add", "remove", "increment", "siblings")
    return (*always, *((*OF_STREAMS, *OF_LIBRARY) if level == LINEARIZABLE else convergent))


class StoreCalls(CallerWrapper):
    """Implements `Caller` on a session that takes messages."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._padded = PaddedSession(session)
        self._library = LibraryCalls(self._padded)

    async def call(self, call: Call, timeout_s: float) -> Any:
        self._padded.size = call.value_size
        if call.method in OF_LIBRARY:
            return await self._library.call(call, timeout_s)
        if call.method in OF_DUMPS:
            return await StoreClient(self._session).call(call, timeout_s)
        if call.method in OF_STREAMS:
            return await self._of_streams(call, timeout_s)
        body = message(call)
        response = await self._padded.request(body, timeout_s)
        if isinstance(response, Failed):
            raise _failure(response.code)
        if isinstance(body, Transact):
            return _transacted(call.arguments[0], response)
        return _result(body, response)

    async def _of_streams(self, call: Call, timeout_s: float) -> Any:
        """By the functions of the client library."""
        store, key = _Requests(self._session), call.key or ""
        try:
            if call.method == "publish_after":
                event, after = call.arguments
                given = {"type": "test", "data": event, "id": str(event)}
                return await streams.append_json(store, key, given, after, timeout_s)
            (after,) = call.arguments
            if call.method == "events":
                found = streams.read(store, key, after, timeout_s)
                return [(event.version, event.data, event.time_ms) async for event in found]
            new = streams.follow(store, key, {key: after}, until_idle=True, timeout_s=timeout_s)
            return [(event.version, event.data, event.time_ms) async for _, event in new]
        except NotServed as error:
            raise _failure(error.code) from None

    async def close(self) -> None:
        await self._session.close()


class _Requests(Operations):
    """The client library over one session. It does not wait for locked keys, as the library would do in real
    time."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def request(self, body: Body, timeout_s: float = TIMEOUT_S) -> Response:
        response: Response = await self._session.request(body, timeout_s)
        return response

    async def _ask(self, body: Body, expected: type[R], timeout_s: float) -> R:
        response = await self.request(body, timeout_s)
        if isinstance(response, expected):
            return response
        raise refusal(response) if isinstance(response, Failed) else _unfit(body, response)

    async def _read(self, key: str, level: str, expected: type[R], timeout_s: float, stale_ms: int = 0) -> R:
        return await self._ask(Get(key, level, stale_ms), expected, timeout_s)


def _failure(code: str) -> Exception:
    return Refused(code) if DEFINITE.get(code, False) else Undecided(code)


def message(call: Call) -> Body:
    """Raises `NotSent` for an operation that the store does not have. At other levels than linearizable there
    is no cas. The change is then a blind write, as in any application of them, and may overwrite a concurrent
    one."""
    key, level = call.key or "", call.level
    match call.method, call.arguments:
        case "read", ():
            return Get(key, level)
        case "write", (value,):
            return Put(key, _data(value), level)
        case "write", (value, bytes(context)):
            return Put(key, _data(value), level, 0, context)
        case "delete", ():
            return Delete(key, level)
        case "cas", (old, new) if level == LINEARIZABLE:
            return Cas(key, None if old is None else _data(old), _data(new), level)
        case "cas", (_, new):
            return Put(key, _data(new), level)
        case "add", (element,):
            return ChangeElements(key, (_data(element),), (), level)
        case "remove", (element,):
            return ChangeElements(key, (), (_data(element),), level)
        case "increment", (int(amount),):
            return Increment(key, amount, level)
        case "copies", ():
            return Inspect(key)
        case "status", ():
            return Status()
        case "txn", (accesses, *way):
            return Transact(tuple([_access(*access) for access in accesses]), *way)
    raise NotSent(f"there is no operation {call.method}")


def _access(verb: str, key: Any, value: Any) -> Access:
    """An element of a list is appended with a comma after it."""
    data = None if value is None else _data(value)
    match verb, data:
        case "r", _:
            return Access("read", str(key))
        case "w", _:
            return Access("write", str(key), data)
        case "append", bytes():
            return Access("append", str(key), data + b",")
        case "expect", _:
            return Access("expect", str(key), data)
    raise NotSent(f"a transaction has no access {verb}")


def _data(value: Any) -> bytes:
    return value if isinstance(value, bytes) else str(value).encode()


def _result(body: Body, response: Response) -> Any:
    """Raises `UnfitResult` for a response that does not fit."""
    match body, response:
        case Get(), _ if isinstance(response, ReadResponse):
            return _value(body, response)
        case Inspect(), FoundCopies(_, copies):
            return {node: _value(body, copy) for node, copy in sorted(copies.items())}
        case Status(), Report(_, status):
            return status
        case ((Get() | Inspect() | Status()), _):
            raise _unfit(body, response)
        case _, None if not isinstance(body, Put):  # only a put needs no response
            raise _unfit(body, response)
    return None


def _transacted(accesses: Sequence[Sequence[Any]], response: Response) -> list[list[Any]]:
    """The accesses, with the data that were read."""
    if not isinstance(response, Transacted) or len(response.values) != len(accesses):
        raise UnfitResult(f"a session answered {response!r:.100} to a Transact of {len(accesses)} accesses")
    return [
        [verb, key, answer if verb == "r" else value]
        for (verb, key, value), answer in zip(accesses, response.values, strict=True)
    ]


def _value(body: Body, response: ReadResponse) -> Any:
    match response:
        case Found(_, value):
            if not isinstance(value, bytes | None):
                raise _unfit(body, response)
            return value
        case FoundCount(_, count):
            return count
        case FoundElements(_, elements):
            return elements
        case FoundSiblings(_, values, context):
            return Siblings(values, context)
    return response  # which workloads show as it is


def _unfit(body: Body, response: Any) -> UnfitResult:
    return UnfitResult(f"a session answered {response!r:.100} to a {type(body).__name__}")
