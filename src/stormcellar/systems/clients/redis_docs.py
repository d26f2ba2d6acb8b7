"""Reads the commands that a server of Redis' protocol lists in `COMMAND` and `COMMAND DOCS`."""

import threading
from collections.abc import Callable, Iterator
from typing import Any

import redis

from stormcellar.systems import Unsupported
from stormcellar.systems.clients.redis_databases import Databases, pairs
from stormcellar.systems.commands.redis_documented import Argument, Documented, DocumentedCommand

ADMINISTRATIVE = {"admin", "@admin", "@dangerous"}
"""Flags and categories."""
NOT_CONNECTED = Unsupported("the client has not called the bundled `open`, so it cannot ask for COMMAND DOCS")
_LOCK = threading.Lock()


def documented_by(database: Any, server: Callable[[], Databases]) -> Documented | Unsupported:
    """Only the first client of a `database` asks the `server`, because the response is long."""
    with _LOCK:
        if "_documented" not in vars(database):
            database._documented = read_documented(server())
        found: Documented | Unsupported = database._documented
        return found


def read_documented(server: Databases) -> Documented | Unsupported:
    """Raises the library's error if the server is down."""
    try:
        docs = server.ask("COMMAND", "DOCS")
        commands = list(_writes(server.ask("COMMAND"), pairs(docs))) if docs else []
    except redis.ResponseError as error:
        return Unsupported(f"the server refuses COMMAND DOCS or COMMAND: {error}")
    except (redis.ConnectionError, redis.TimeoutError, redis.InvalidResponse):
        server.close()
        server.ask("PING")  # a proxy may hang up on a command that it lacks
        return Unsupported("the server gives no proper response to COMMAND DOCS or COMMAND")
    except (AttributeError, LookupError, TypeError, ValueError):
        return Unsupported("COMMAND DOCS or COMMAND does not respond as in Redis")
    documented = Documented(commands)
    return documented if documented.commands else Unsupported("COMMAND DOCS describes no change of a key")


def _writes(infos: list[Any], docs: dict[bytes, Any]) -> Iterator[DocumentedCommand]:
    """The commands and subcommands that may write."""
    docs = {name.lower(): doc for name, doc in docs.items()}
    for name, _, flags, *later in infos:
        if name.lower() not in docs:
            continue
        doc = pairs(docs[name.lower()])
        categories, _, _, subcommands = [*later[3:], (), (), (), ()][:4]
        traits = {word.decode().lower() for word in (*flags, *categories)}
        if subcommands:
            yield from _writes(subcommands, pairs(doc.get(b"subcommands", [])))
        elif "write" in traits:
            yield DocumentedCommand(
                name.decode().upper().replace("|", " "),
                (doc.get(b"module") or doc.get(b"group", b"")).decode(),
                tuple(map(_argument, doc.get(b"arguments", ()))),
                blocks=not traits.isdisjoint(("blocking", "@blocking")),
                is_administrative=not traits.isdisjoint(ADMINISTRATIVE),
            )


def _argument(response: Any) -> Argument:
    fields = pairs(response)
    flags = fields.get(b"flags", ())
    return Argument(
        fields[b"name"].decode().lower(),
        fields[b"type"].decode(),
        fields.get(b"token", b"").decode().upper(),
        tuple(map(_argument, fields.get(b"arguments", ()))),
        is_optional=b"optional" in flags,
        is_multiple=b"multiple" in flags,
        repeats_token=b"multiple_token" in flags,
    )
