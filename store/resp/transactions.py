"""MULTI and WATCH. All commands of a transaction form one job."""

from __future__ import annotations

from functools import partial

from stormcellar.store.core.messages import TRANSACTION_KEYS_BYTES_MAX
from stormcellar.store.resp import pipelines
from stormcellar.store.resp.arguments import key_of
from stormcellar.store.resp.connection import Connection, Queue
from stormcellar.store.resp.draft import Draft, check_count
from stormcellar.store.resp.errors import CommandError, Refused, unavailable
from stormcellar.store.resp.execution import keys_of
from stormcellar.store.resp.jobs import Job
from stormcellar.store.resp.wire import Reply, Words


async def watch(connection: Connection, words: Words) -> Reply:
    if connection.queue is not None:
        raise CommandError("ERR WATCH inside MULTI is not allowed")
    # In Redis, WATCH cannot fail, so a client may send EXEC without having looked at the response.
    had_failed, connection.has_failed_watch = connection.has_failed_watch, True
    new = {key_of(word) for word in words[1:]} - connection.watched.keys()
    check_count(len(new) + len(connection.watched))
    if len("".join([*new, *connection.watched]).encode()) > TRANSACTION_KEYS_BYTES_MAX:
        raise Refused(
            f"UNSUPPORTED the keys of a transaction have at most {TRANSACTION_KEYS_BYTES_MAX} bytes together"
        )
    for key in new:
        draft = Draft(connection.backend, connection.results, only_reads=True)
        connection.watched[key] = await draft.run(partial(Draft.version, key=key))
    connection.has_failed_watch = had_failed
    return "OK"


async def unwatch(connection: Connection, words: Words) -> Reply:
    if connection.queue is not None:
        return connection.queue.add(words)
    connection.end_transaction()
    return "OK"


async def multi(connection: Connection, words: Words) -> Reply:
    if connection.queue is not None:
        raise CommandError("ERR MULTI calls can not be nested")
    connection.queue = Queue()
    return "OK"


async def discard(connection: Connection, words: Words) -> Reply:
    if connection.queue is None:
        raise CommandError("ERR DISCARD without MULTI")
    connection.end_transaction()
    return "OK"


async def execute(connection: Connection, words: Words) -> Reply:
    if len(words) > 1:
        connection.end_transaction()
        raise CommandError(
            "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command"
        )
    if connection.queue is None:
        raise CommandError("ERR EXEC without MULTI")
    try:
        if connection.queue.has_error or connection.has_failed_watch:
            raise CommandError("EXECABORT Transaction discarded because of previous errors.")
        if connection.backend.stall:
            raise unavailable(connection.backend.stall)
        commands, watched = connection.queue.commands, connection.watched
        job = Job(tuple(sorted({*keys_of(commands), *watched})), commands, watched, connection.protocol)
        [reply] = await pipelines.run_first(connection, [job])
        return reply
    finally:
        connection.end_transaction()
