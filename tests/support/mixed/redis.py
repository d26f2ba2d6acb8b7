"""The commands of Redis' clients for the shared keys."""

from __future__ import annotations

from collections.abc import Collection
from io import BytesIO
from typing import Final

from stormcellar.store.core.options import MS
from stormcellar.store.resp.commands import job_of, respond, respond_to_first
from stormcellar.store.resp.connection import Connection
from stormcellar.store.resp.pipelines import SHARED_KEYS_MIN
from stormcellar.store.resp.wire import Reply, Words, decode, encode
from tests.support.mixed.ports import Process
from tests.support.mixed.serial import NUMBERS, Operation, Step
from tests.support.mixed.shared_keys import SharedKeys

SCRIPT: Final = b"""
local results = {}
for _, step in ipairs(cjson.decode(ARGV[1])) do
    if step[1] == 'EXPECT' then
        if (redis.call('GET', step[2]) or '') ~= step[3] then return 'refuted' end
    else
        local result = redis.call(unpack(step))
        if step[1] == 'GET' then results[#results + 1] = result or '' end
    end
end
return results
"""


class RedisClient:
    """One connection, which sends a request of one of the `kinds`. Its operations stay unknown if the process
    crashes."""

    def __init__(self, shared: SharedKeys, process: Process, node: str, kinds: Collection[str]) -> None:
        self._shared, self._node, self._may_expire = shared, node, "expiring" in kinds
        self._connection = Connection(process.port)
        self._rng = shared.cluster.rng

    async def request(self, kind: str) -> None:
        match kind:
            case "redis-command":
                await self._pipeline([self._command(self._shared.any_key())])
            case "redis-script":
                await self._pipeline([self._script()])
            case "redis-pipeline":
                await self._pipeline(self._many())
            case _:
                await self._transaction()

    # Commands ----------------------------------------------------------------------------------------

    def _many(self) -> list[tuple[list[Step], Words]]:
        """Either for one key, or for each key, so that they can become one transaction."""
        keys = self._shared.keys
        if len(keys) < SHARED_KEYS_MIN or self._rng.random() < 0.3:
            key = self._shared.any_key()
            return [self._command(key, is_alone=True) for _ in range(self._rng.randint(2, 5))]
        return [self._command(key, is_alone=True) for key in self._rng.sample(keys, len(keys))]

    def _command(self, key: str, is_alone: bool = False) -> tuple[list[Step], Words]:
        shared, read, name = self._shared, Step("read", key), key.encode()
        match self._rng.choice(
            ("get", "change", "change", "change", "getdel", "getset", "setnx", "mget", "mset")
        ):
            case "get":
                return [read], self._words(read)
            case "getdel":
                return [read, shared.delete(key)], [b"GETDEL", name]
            case "getset":
                step = shared.write(key)
                return [read, step], [*self._words(step), b"GET"]
            case "setnx":
                step = shared.write(key, self._may_expire)
                return [Step("expect", key), step], [*self._words(step), b"NX"]
            case "mget" if not is_alone:
                return [Step("read", key) for key in shared.keys], [b"MGET", *map(str.encode, shared.keys)]
            case "mset" if not is_alone:
                steps = [shared.write(key) for key in shared.keys[:2]]
                return steps, [b"MSET", *[word for step in steps for word in (step.key.encode(), step.value)]]
        step = shared.change(key, self._may_expire)
        return [step], self._words(step)

    def _script(self) -> tuple[list[Step], Words]:
        steps = self._shared.transaction(self._may_expire)
        calls = [b'["%b"]' % b'","'.join(self._words(step)) for step in steps]
        keys = sorted({step.key.encode() for step in steps})
        return steps, [b"EVAL", SCRIPT, b"%d" % len(keys), *keys, b"[%b]" % b",".join(calls)]

    def _words(self, step: Step) -> Words:
        """`EXPECT` is only for the script."""
        key = step.key.encode()
        if step.verb in ("read", "expect"):
            return [b"GET", key] if step.verb == "read" else [b"EXPECT", key, step.value or b""]
        if step.verb == "add":
            return [b"INCRBY" if self._shared.values is NUMBERS else b"APPEND", key, step.value]
        if step.value is None:
            return [b"DEL", key]
        return [b"SET", key, step.value, *([b"PX", b"%d" % (step.ttl_nanos // MS)] if step.ttl_nanos else [])]

    # Conversations -----------------------------------------------------------------------------------

    async def _pipeline(self, commands: list[tuple[list[Step], Words]]) -> None:
        operations = [self._begin(words[0], steps) for steps, words in commands]
        jobs = [job_of(self._connection, words) for _, words in commands]
        predecessor = None
        while jobs:
            for reply in await respond_to_first(self._connection, jobs):
                operation = operations.pop(0)
                del jobs[0]
                self._end(operation, _as_received(reply))
                if operation.outcome in ("ok", "refuted"):
                    operation.follows, predecessor = predecessor, operation

    async def _transaction(self) -> None:
        """What is read after WATCH becomes a condition of the transaction. As the manual says, a key that was
        missing at WATCH only has to be missing again."""
        shared, conditions = self._shared, []
        if self._rng.random() < 0.5:
            key = shared.any_key()
            begin = shared.cluster.moment()
            if _is_error(await self._call([b"WATCH", key.encode()])):
                return
            if _is_error(reply := await self._call([b"GET", key.encode()])):
                return
            conditions = shared.note_read(f"GET at {self._node}", key, _value(reply), begin).steps
            if not self._connection.watched[key].revision:
                conditions = [Step("read", key)]
            if self._rng.random() < 0.3 and _is_error(
                await self._call([b"WATCH", shared.any_key().encode()])
            ):
                return
        steps = shared.transaction(self._may_expire, has_conditions=False)
        for words in ([b"MULTI"], *map(self._words, steps)):
            assert not _is_error(await self._call(words))
        operation = self._begin(b"EXEC", [*[step._replace(verb="expect") for step in conditions], *steps])
        replies = await self._call([b"EXEC"])
        if isinstance(replies, list):
            assert not any(map(_is_error, replies)), replies
            read = [_value(reply) for step, reply in zip(steps, replies, strict=True) if step.verb == "read"]
            shared.end(operation, "ok", read)
        else:
            shared.end(operation, _failure(replies) if _is_error(replies) else "failed")

    async def _call(self, words: Words) -> Reply:
        return _as_received(await respond(self._connection, words))

    def _begin(self, command: bytes, steps: list[Step]) -> Operation:
        return self._shared.begin(f"{command.decode()} at {self._node}", steps)

    def _end(self, operation: Operation, reply: Reply) -> None:
        verbs = {step.verb for step in operation.steps}
        if _is_error(reply):
            self._shared.end(operation, _failure(reply))
        elif reply == b"refuted" or ("expect" in verbs and reply is None):
            self._shared.end(operation, "refuted")
        else:
            replies = reply if isinstance(reply, list) else [reply]
            self._shared.end(operation, "ok", [_value(each) for each in replies] if "read" in verbs else None)


def _as_received(reply: Reply) -> Reply:
    """An owner's responses are already encoded. Each kind of null becomes None."""
    encoded = encode(reply, 2)
    return None if encoded in (b"$-1\r\n", b"*-1\r\n") else decode(BytesIO(encoded))


def _is_error(reply: Reply) -> bool:
    return isinstance(reply, Exception)


def _failure(error: Reply) -> str:
    code = str(error).split()[0]
    assert code in ("UNCERTAIN", "UNAVAILABLE", "OOM"), error
    assert "a bug in" not in str(error), error
    return "unknown" if code == "UNCERTAIN" else "failed"


def _value(reply: Reply) -> bytes | None:
    return reply if isinstance(reply, bytes) and reply else None
