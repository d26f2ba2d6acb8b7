"""What has changed between two contents of the databases and the fakes, as rows of tables."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, Literal, NamedTuple

from stormcellar.harness.datastores.postgres.state import PostgresContents, Table
from stormcellar.harness.datastores.redis.state import RedisContents
from stormcellar.harness.systems.fakes.messages import Email, HttpRequest

NULL: Final = "\\N"
READS: Final = ("GET", "HEAD", "OPTIONS")
_NUMBERED: Final = re.compile(r"[^:/.{}]*\d[^:/.{}]*")

Contents = Mapping[str, Any]
"""What each database or fake holds, by the name of its node."""
Values = Mapping[str, str]
"""The columns of a row, as text."""


class Change(NamedTuple):
    """A row that is new, changed or gone. `key` is empty for a new row, because its key may be generated."""

    table: str
    kind: Literal["new", "changed", "gone"]
    key: str
    values: Values
    before: Values = MappingProxyType({})


def changes(before: Contents, after: Contents, nodes: Collection[str]) -> list[Change]:
    """Those at the `nodes`. The keys of Redis are rows of a table for each pattern, and each fake is a table
    with a row for each message that is not a read."""
    found: list[Change] = []
    for node in nodes:
        old, new = before[node], after[node]
        if isinstance(new, PostgresContents):
            for name, table in new.tables.items():
                if name in old.tables and old.tables[name].data != table.data:
                    found += _of_table(name.replace('"', ""), old.tables[name], table)
        elif isinstance(new, Mapping):
            found += _of_redis(node, old, new)
        else:
            found += [_of_message(node, message) for message in new[len(old) :] if not _is_read(message)]
    return found


def expired(before: Contents, after: Contents) -> Contents:
    """The contents `after` as they will be once the keys of Redis that are new in them have expired."""
    return {
        node: {place: it for place, it in own.items() if place in before[node] or not it.ttl_ms}
        if isinstance(own, Mapping)
        else own
        for node, own in after.items()
    }


def columns_of(contents: Contents) -> dict[str, Sequence[str]]:
    """The columns of each table of PostgreSQL."""
    databases = [each for each in contents.values() if isinstance(each, PostgresContents)]
    return {name.replace('"', ""): table.columns for each in databases for name, table in each.tables.items()}


def _of_table(name: str, old: Table, new: Table) -> Iterator[Change]:
    """Without a key, a changed row counts as one that is gone and one that is new."""
    lines = [Counter(table.data.split(b"\n")[:-1]) for table in (old, new)]
    gone = [_values(old, line) for line in (lines[0] - lines[1]).elements()]
    by_key = {_key(old, row, position): row for position, row in enumerate(gone)}
    for line in (lines[1] - lines[0]).elements():
        row = _values(new, line)
        if new.key and (key := _key(new, row)) in by_key:
            yield Change(name, "changed", key, row, by_key.pop(key))
        else:
            yield Change(name, "new", "", row)
    for row in by_key.values():
        yield Change(name, "gone", _key(old, row), {}, row)


def _values(table: Table, line: bytes) -> Values:
    return dict(zip(table.columns, line.decode(errors="replace").split("\t"), strict=False))


def _key(table: Table, row: Values, position: int | None = None) -> str:
    """`position` tells equal rows of a table without a key apart."""
    key = ", ".join(f"{column} = {row.get(column)}" for column in table.key or table.columns)
    return key if table.key or position is None else f"{key} {position}"


def _of_redis(node: str, old: RedisContents, new: RedisContents) -> Iterator[Change]:
    for place in sorted(old.keys() | new.keys()):
        key = place[1].decode(errors="replace")
        table = f"{node}:{_NUMBERED.sub('?', key)}"
        before, after = (
            {"key": key, "value": side[place].text, "expires": "yes" if side[place].ttl_ms else "no"}
            if place in side
            else {}
            for side in (old, new)
        )
        if before != after:
            yield Change(
                table,
                "new" if not before else "changed" if after else "gone",
                key if before else "",
                after,
                before,
            )


def _is_read(message: HttpRequest | Email) -> bool:
    """Asking an outside service twice, or not at all, leaves no wrong data."""
    return isinstance(message, HttpRequest) and message.method in READS


def _of_message(fake: str, message: HttpRequest | Email) -> Change:
    if isinstance(message, Email):
        return Change(
            fake, "new", "", {"recipients": ", ".join(message.recipients), "subject": message.subject}
        )
    body = message.body.decode(errors="replace")
    return Change(fake, "new", "", {"method": message.method, "target": message.target, "body": body})
