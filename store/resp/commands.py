"""The table of all commands, and the way from a request to its response."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, NamedTuple

from stormcellar.store.logs import event
from stormcellar.store.resp import greeting, listing, replication, transactions
from stormcellar.store.resp.backend import Conflict
from stormcellar.store.resp.connection import Connection
from stormcellar.store.resp.data_commands import DATA_COMMANDS, OnDraft, fits
from stormcellar.store.resp.draft import Draft
from stormcellar.store.resp.errors import (
    Refused,
    RespError,
    shown,
    unavailable,
    uncertain,
    unsupported,
    wrong_count,
)
from stormcellar.store.resp.scripts import commands as scripts
from stormcellar.store.resp.wire import Reply, Words

STALE_MS: Final = 5_000
"""The greatest age of a value after READONLY."""

_log = logging.getLogger(__name__)


class OnBoth(NamedTuple):
    """A command that can be part of a transaction, but not of a script."""

    arity: int
    run: Callable[[Connection, Draft, Words], Awaitable[Reply]]


class OnConnection(NamedTuple):
    arity: int
    run: Callable[[Connection, Words], Awaitable[Reply]]
    during_multi: bool = False
    before_login: bool = False


async def _command(connection: Connection, words: Words) -> Reply:
    match [word.upper() for word in words[1:]]:
        case [b"COUNT"]:
            return len(COMMANDS)
        case [b"LIST"]:
            return [name.lower() for name in COMMANDS]
    raise unsupported("descriptions of commands", "COMMAND LIST has their names")


COMMANDS: Final[dict[bytes, OnDraft | OnBoth | OnConnection]] = {
    **DATA_COMMANDS,
    b"EVAL": OnBoth(-3, partial(scripts.evaluate, False)),
    b"EVAL_RO": OnBoth(-3, partial(scripts.evaluate, True)),
    b"EVALSHA": OnBoth(-3, partial(scripts.evaluate_known, False)),
    b"EVALSHA_RO": OnBoth(-3, partial(scripts.evaluate_known, True)),
    b"SCRIPT": OnBoth(-2, scripts.manage),
    b"SCAN": OnConnection(-2, listing.scan),
    b"KEYS": OnConnection(2, listing.keys),
    b"FLUSHDB": OnConnection(-1, listing.flush),
    b"FLUSHALL": OnConnection(-1, listing.flush),
    b"WATCH": OnConnection(-2, transactions.watch, during_multi=True),
    b"UNWATCH": OnConnection(1, transactions.unwatch, during_multi=True),
    b"MULTI": OnConnection(1, transactions.multi, during_multi=True),
    b"EXEC": OnConnection(-1, transactions.execute, during_multi=True),
    b"DISCARD": OnConnection(1, transactions.discard, during_multi=True),
    b"SENTINEL": OnConnection(-2, replication.sentinel),
    b"ROLE": OnConnection(1, replication.role),
    b"WAIT": OnConnection(3, replication.wait),
    b"WAITAOF": OnConnection(4, replication.wait_for_disks),
    b"HELLO": OnConnection(-1, greeting.hello, before_login=True),
    b"AUTH": OnConnection(-2, greeting.auth, before_login=True),
    b"RESET": OnConnection(1, greeting.reset, during_multi=True, before_login=True),
    b"QUIT": OnConnection(-1, greeting.quit_, during_multi=True, before_login=True),
    b"READONLY": OnConnection(1, partial(greeting.allow_stale, True)),
    b"READWRITE": OnConnection(1, partial(greeting.allow_stale, False)),
    b"CLIENT": OnConnection(-2, greeting.client),
    b"INFO": OnConnection(-1, greeting.info),
    b"CONFIG": OnConnection(-2, greeting.config),
    b"COMMAND": OnConnection(-1, _command),
}


async def respond(connection: Connection, request: Words | Refused) -> Reply:
    """Raises nothing, whatever the request contains."""
    try:
        if isinstance(request, Refused):
            raise request
        command = _admitted(connection, request)
    except RespError as error:
        if connection.queue is not None:
            connection.queue.has_error = True
        return error
    connection.backend.begin()
    try:
        if isinstance(command, OnConnection):
            return await command.run(connection, request)
        if connection.queue is not None:
            return connection.queue.add(command.run, request)
        return await _draft(connection, command).run(lambda draft: command.run(draft, request))
    except RespError as error:
        return error
    except Conflict as conflict:
        return unavailable(str(conflict))
    except Exception as error:  # no request may end the node
        event(_log, logging.ERROR, "request-crashed", traceback=traceback.format_exc(limit=-20))
        return uncertain(f"a bug in this node: {error!r:.300}")


def _admitted(connection: Connection, words: Words) -> OnDraft | OnConnection:
    command = COMMANDS.get(words[0].upper())
    if not (connection.is_logged_in or (isinstance(command, OnConnection) and command.before_login)):
        raise Refused(greeting.NO_LOGIN)
    if command is None:
        raise Refused(
            f"ERR unknown command '{shown(words[0])}'; Stormcellar has strings, expiry, transactions and "
            "scripts, but no other types or channels (see COMMAND LIST)"
        )
    if not fits(command.arity, words):
        raise wrong_count(shown(words[0].lower()))
    if connection.queue is not None and isinstance(command, OnConnection) and not command.during_multi:
        raise unsupported(f"{shown(words[0].upper())} inside a transaction", "send it outside MULTI")
    if isinstance(command, OnBoth):
        return OnDraft(command.arity, partial(command.run, connection))
    return command


def _draft(connection: Connection, command: OnDraft) -> Draft:
    if not command.only_reads:
        return Draft(connection.backend, connection.results, connection.port.locks)
    # After WATCH, a value from before it would let a transaction commit on outdated data.
    is_stale = connection.allows_stale and not connection.watched
    return Draft(connection.backend, connection.results, None, STALE_MS if is_stale else 0)
