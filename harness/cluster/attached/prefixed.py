"""Keys of a run's own, in a database that may have values already."""

from __future__ import annotations

from typing import Any, Final

from stormcellar.harness.core.interfaces.calls import Call, Caller, CallerWrapper

CONFINED: Final = frozenset(
    {
        *("read", "write", "cas", "delete", "add", "increment", "incr", "siblings", "generate"),
        *("enqueue", "dequeue", "acquire", "release", "txn", "stream_txn"),
        *("publish", "publish_after", "events", "follow"),
        *("read_entry", "put_if", "renew", "stale_read", "scan", "delete_prefix", "watch"),
    }
)
"""The methods of the built-in workloads that change nothing outside the prefix. Others, such as `compact`,
concern the whole database, or have further keys in their arguments."""


class Prefixed(CallerWrapper):
    """Implements `Caller`."""

    def __init__(self, session: Caller, prefix: str) -> None:
        self._session = session
        self._prefix = prefix

    async def call(self, call: Call, timeout_s: float) -> Any:
        if call.method not in ("txn", "stream_txn"):
            key = None if call.key is None else self._prefix + call.key
            return await self._session.call(call._replace(key=key), timeout_s)
        steps, *others = call.arguments
        renamed = [[verb, f"{self._prefix}{key}", value] for verb, key, value in steps]
        answered = await self._session.call(call._replace(arguments=(renamed, *others)), timeout_s)
        if call.method == "stream_txn":  # its results name no keys
            return answered
        try:
            pairs = zip(steps, answered, strict=True)
            return [[verb, key, value] for (_, key, _), (verb, _, value) in pairs]
        except (TypeError, ValueError):  # no transaction, which the workload reports
            return answered

    async def close(self) -> None:
        await self._session.close()
