"""Moves the request of one test, the guest, to the rows that the request of another test, the host, uses.

The guest's statements show which keys it looks up, and we replace these wherever its request has them. The
rows and the statements are never changed, so even a wrong guess gives a request that a client could send.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import islice
from typing import Final, NamedTuple
from urllib.parse import unquote

from stormcellar.checkers.serial.changes import Change, bare_name
from stormcellar.checkers.serial.model import has_written
from stormcellar.harness.definitions.journey.messages import RecordedRequest
from stormcellar.harness.races.mentions import Mention, RequestText, normal
from stormcellar.harness.statements.accesses import Access
from stormcellar.harness.statements.datastores.pairing import Keyed
from stormcellar.harness.statements.sql import text as sql_text

GUESSES_MAX: Final = 2
"""The ways of choosing the host's rows that are tried, because each costs replays."""
SHORT_DIGITS: Final = 6
"""A number with fewer digits may equal a key by chance."""
_CODE: Final = re.compile(r"(?=.*(\d|[a-z].*[A-Z].*[A-Z])).{8,}")
_VERSION: Final = re.compile(r"v\d+")


class Key(NamedTuple):
    """A value by which rows are found. All three are in their `normal` spelling."""

    table: str
    column: str
    value: str


class Query(NamedTuple):
    text: str
    accesses: Sequence[Access]


class Row(NamedTuple):
    """`values` leaves out NULL. `primary` names the columns that identify it."""

    values: Mapping[str, str]
    primary: Sequence[str]

    def has(self, column: str, value: str) -> bool:
        return column in self.values and normal(self.values[column]) == value


@dataclass
class Usage:
    """How a request uses the rows of its own test. `read_table` takes one of the `tables`, and `are_linked`
    says whether there is a foreign key between two. The last two fields have names of keys."""

    request: RecordedRequest
    route: str
    queries: Sequence[Query]
    changes: Sequence[Change]
    tables: Sequence[str]
    read_table: Callable[[str], Iterable[Keyed]]
    are_linked: Callable[[str, str], bool] = lambda table, other: False
    used_in_redis: Sequence[str] = ()
    stored_in_redis: Sequence[str] = ()
    _rows: dict[str, list[Row]] = field(default_factory=dict)

    @cached_property
    def text(self) -> RequestText:
        return RequestText(self.request, self.route)

    @cached_property
    def lookups(self) -> list[Key]:
        """The keys that it looks up or refers to, in that order."""
        keys = [key for query in self.queries for key in self._keys_in(query)]
        keys += [key for change in self.changes for key in self._parents_of(change)]
        in_sql = {key.value for key in keys}
        keys += [key for name in self.used_in_redis for key, _ in _parts(name) if key.value not in in_sql]
        return [key for key in dict.fromkeys(keys) if key.value not in ("", "true", "false")]

    @cached_property
    def named(self) -> dict[Mention, Key]:
        """The keys that its request has, in the order of the request."""
        found: dict[Mention, Key] = {}
        for value in dict.fromkeys(key.value for key in self.lookups):
            for mention, key in self._meanings(value):
                if not any(map(mention.overlaps, found)):
                    found[mention] = key
        return dict(sorted(found.items(), key=lambda item: (item[0].part, item[0].start)))

    @property
    def kinds_of_keys(self) -> set[str]:
        """The patterns of the keys in Redis of which its request has a part."""
        parts = [key for name in self.used_in_redis for key, _ in _parts(name)]
        return {key.table for key in parts if self.text.mentions(key.value)}

    def rows(self, table: str) -> list[Row]:
        if table not in self._rows:
            stored = [name for name in self.tables if bare_name(name) == table]
            self._rows[table] = [_row(*keyed) for name in stored for keyed in self.read_table(name)]
            for key, part in (each for name in self.stored_in_redis for each in _parts(name)):
                if key.table == table:
                    self._rows[table].append(Row({key.column: part}, ()))
        return self._rows[table]

    def found_by(self, key: Key) -> list[Row]:
        return [row for row in self.rows(key.table) if row.has(key.column, key.value)]

    def changed(self, table: str) -> list[Row]:
        """The old rows that it changes or deletes, as they were."""
        changes = [change for change in self.changes if bare_name(change.table) == table and change.before]
        return [_row(change.key, change.before) for change in changes]

    def changes_row(self, key: Key) -> bool:
        return any(row.has(key.column, key.value) for row in self.changed(key.table))

    def reads_beyond(self, key: Key) -> bool:
        """Whether it also reads the key's table without that key, as a count does."""
        for access in (access for query in self.queries for access in query.accesses):
            values = {normal(value) for values in access.rows.values() for value in values}
            if bare_name(access.name) == key.table and not access.changes and key.value not in values:
                return True
        return False

    def _keys_in(self, query: Query) -> Iterator[Key]:
        """A condition such as `lower(email) = 'x'` names no rows, so we also look for the rows that have one
        of a query's strings."""
        strings = {
            normal(sql_text.unquoted(each)) for each in sql_text.separated(query.text)[1] if "'" in each
        }
        for access in query.accesses:
            for column, values in access.rows.items():
                strings -= set(map(normal, values))
                if access.use != "insert":
                    yield from (
                        Key(bare_name(access.name), column.lower(), normal(value)) for value in values
                    )
        if any(access.changes for access in query.accesses):
            return
        for value in filter(self.text.mentions, sorted(strings)):
            for table in dict.fromkeys(bare_name(access.name) for access in query.accesses):
                for row in self.rows(table):
                    yield from (Key(table, column, value) for column in row.values if row.has(column, value))

    def _parents_of(self, change: Change) -> Iterator[Key]:
        """A request may write a foreign key without looking up its row."""
        for column, value in change.values.items():
            is_reference = column.lower().endswith("id") and has_written(change, column)
            if not (value and is_reference and self.text.mentions(value)):
                continue
            for table in map(bare_name, self.tables):
                if _is_named_after(column.lower(), table) or self.are_linked(bare_name(change.table), table):
                    for row in self.rows(table):
                        if len(row.primary) == 1 and row.has(row.primary[0], normal(value)):
                            yield Key(table, row.primary[0], normal(value))

    def _meanings(self, value: str) -> Iterator[tuple[Mention, Key]]:
        """Says which key each mention of a value stands for. In `/teams/1/tasks/1` with `{"hours": 1}`, the
        names decide. A short number without a telling name only gets a key that no other mention has."""
        if not (mentions := self.text.mentions(value)):
            return
        keys = sorted((key for key in reversed(self.lookups) if key.value == value), key=self._doubt)
        fitting = {mention: [key for key in keys if _fits(mention.name, key)] for mention in mentions}
        claimed = [own[0] for own in fitting.values() if own]
        free = [key for key in keys if not any(_is_same_thing(key, other) for other in claimed)]
        for mention in mentions:
            if fitting[mention]:
                yield mention, fitting[mention][0]
            elif not (value.isdecimal() and len(value) < SHORT_DIGITS):
                yield mention, keys[0]
            elif free:
                yield mention, free[0]
                free = [key for key in free if not _is_same_thing(key, free[0])]

    def _doubt(self, key: Key) -> tuple[bool, bool, bool]:
        """Is lowest for the key that a client is likeliest to send."""
        rows = self.found_by(key)
        return not any([key.column] == row.primary for row in rows), not rows, not self.changes_row(key)


def moved_requests(guest: Usage, host: Usage) -> list[RecordedRequest]:
    """The forms in which the guest may work on the rows of the host, the likeliest to meet it first."""
    moves = [_mentions_to(guest, values) for values in islice(_guesses(guest, host), GUESSES_MAX)]
    moves.insert(0, moves[0] | _borrowed_codes(guest, host))
    requests = [guest.text.rewritten(move) for move in moves]
    if all(host.found_by(key) or not guest.found_by(key) for key in guest.named.values()):
        requests.append(guest.request)
    return list(dict.fromkeys(requests))


def _mentions_to(guest: Usage, values: Mapping[Key, str]) -> dict[Mention, str]:
    return {mention: values[key] for mention, key in guest.named.items() if normal(values[key]) != key.value}


def _guesses(guest: Usage, host: Usage) -> Iterator[dict[Key, str]]:
    """A value for each key that the guest names: first the best choices, and then a second choice for one."""
    first_mentions: dict[Key, Mention] = {}
    for mention, key in guest.named.items():
        first_mentions.setdefault(key, mention)
    choices = {key: _choices(key, mention, guest, host) for key, mention in first_mentions.items()}
    for key, mention in first_mentions.items():
        if host.found_by(key) and _should_stay(key, mention, guest, host):
            choices[key] = [key.value, *(value for value in choices[key] if normal(value) != key.value)]
    yield _distinct(choices)
    for key in reversed(choices):
        if choices[key][1:]:
            yield _distinct(choices | {key: choices[key][1:]})


def _distinct(choices: Mapping[Key, Sequence[str]]) -> dict[Key, str]:
    """Gives each key its first choice that no other key has, so that two rows remain two rows."""
    taken = {key for key, values in choices.items() if [key.value] == list(map(normal, values[:1]))}
    chosen = {key: key.value for key in choices}
    for key in [key for key in choices if key not in taken]:
        free = [value for value in choices[key] if key._replace(value=normal(value)) not in taken]
        chosen[key] = next(iter(free), key.value)
        taken.add(key._replace(value=normal(chosen[key])))
    return chosen


def _choices(key: Key, mention: Mention, guest: Usage, host: Usage) -> list[str]:
    """The host's values for a key of the guest, the best first.

    A key that finds no row is a new name or an idempotency key. Two requests that shared it would only be
    refused as duplicates. So it only moves to an existing row that the host names, or within the path."""
    of_host = sorted(host.named.items(), key=lambda item: item[0].name != mention.name)
    if not guest.found_by(key):
        alike = [its for _, its in of_host if (its.table, its.column) == (key.table, key.column)]
        movable = [its for its in alike if host.found_by(its) or mention.place == "path"]
        return [*(_stored(its, host) for its in movable), key.value]
    named = _single_rows(key.table, [its for where, its in of_host if where.place != "login"], host)
    own = host.found_by(key)[:1]
    if not (rows := [*named, *host.changed(key.table)]):
        rows = [*_single_rows(key.table, host.lookups, host), *own, *_linked_first(key.table, host)]
    return list(dict.fromkeys(row.values[key.column] for row in (*rows, *own) if key.column in row.values))


def _should_stay(key: Key, mention: Mention, guest: Usage, host: Usage) -> bool:
    """Whether a key is better left as it is, although the host uses another row. The two then meet elsewhere,
    and moving everything would only repeat the overlap of a request with itself."""

    def is_shared(own: Key) -> bool:
        rows = _single_rows(own.table, host.named.values(), host)
        return host.changes_row(own) or any(row.has(own.column, own.value) for row in rows)

    def is_written(own: Key) -> bool:
        return guest.changes_row(own) or bool(host.changed(own.table))

    if mention.place == "login":
        return True
    keys = {own for where, own in guest.named.items() if where.place != "login"}
    if any(is_shared(own) for own in keys if (own.table, own.column) == (key.table, key.column)):
        return True  # such as two transfers to one account
    if guest.route == host.route and _effects(guest) == _effects(host) and guest.reads_beyond(key):
        return True  # such as two owners who remove each other
    meet_elsewhere = any(is_shared(own) or is_written(own) for own in keys - {key})
    return meet_elsewhere and mention.place != "path" and not is_written(key)  # such as two buyers of a seat


def _borrowed_codes(guest: Usage, host: Usage) -> dict[Mention, str]:
    """A signed or hashed id appears in no statement. It gets the code that has the same name at the host."""
    theirs: dict[str, str] = {}
    for token in _codes(host):
        theirs.setdefault(token.name, host.text.text_of(token))
    statements = " ".join(query.text for query in guest.queries).lower().replace("-", "")
    borrowed = {}
    for token in _codes(guest):
        is_used = unquote(guest.text.text_of(token)).lower().replace("-", "") in statements
        is_hidden = (token.place == "path" or not is_used) and not any(map(token.overlaps, guest.named))
        if is_hidden and token.name in theirs:
            borrowed[token] = theirs[token.name]
    return borrowed


def _codes(usage: Usage) -> Iterator[Mention]:
    """The tokens that look generated."""
    for token in usage.text.tokens():
        text = usage.text.text_of(token)
        is_in_path = token.place == "path" and re.search(r"\d|[A-Z]", text) and not _VERSION.fullmatch(text)
        if token.place != "login" and (is_in_path or _CODE.fullmatch(text)):
            yield token


def _single_rows(table: str, keys: Iterable[Key], usage: Usage) -> list[Row]:
    """The rows of a table that these keys identify."""
    found = [usage.found_by(key) for key in keys if key.table == table]
    return [rows[0] for rows in found if len(rows) == 1]


def _linked_first(table: str, usage: Usage) -> list[Row]:
    """All rows of a table, first those that share a value with the rows that the request uses."""
    used = {key.value for key in usage.lookups}
    used.update(normal(value) for change in usage.changes for value in change.values.values() if value)

    def links(row: Row) -> int:
        return sum(normal(value) in used for column, value in row.values.items() if column.endswith("id"))

    return sorted(usage.rows(table), key=links, reverse=True)


def _stored(key: Key, usage: Usage) -> str:
    """The value of a key in the spelling of its row, if it has one."""
    return next((row.values[key.column] for row in usage.found_by(key)), key.value)


def _effects(usage: Usage) -> set[tuple[str, str, str]]:
    found = set[tuple[str, str, str]]()
    for change in usage.changes:
        written = [column for column in change.values if has_written(change, column)]
        found.update((change.table, change.kind, column) for column in ("", *written))
    return found


def _parts(name: str) -> Iterator[tuple[Key, str]]:
    """Takes a key of Redis, such as `room:blue:members`. Each part after the first may be an id, whose table
    consists of the keys that only differ there."""
    parts = name.split(":")
    for at in range(1, len(parts)):
        pattern = ":".join([*parts[:at], "*", *parts[at + 1 :]])
        yield Key(pattern, "key", normal(parts[at])), parts[at]


def _row(key: str, values: Mapping[str, str | None]) -> Row:
    primary = [column.lower() for column in values if re.search(rf"(^|, ){re.escape(column)} = ", key)]
    return Row({column.lower(): value for column, value in values.items() if value is not None}, primary)


def _fits(name: str, key: Key) -> bool:
    """Whether a name in a request, such as `orderId` or `OrderNode`, tells that it stands for this key."""
    return _is_named_after(name, key.table) or (bool(_stem(name)) and _stem(name) == _stem(key.column))


def _is_same_thing(key: Key, other: Key) -> bool:
    """Whether two keys with one value are the same, or one refers to the other."""
    return (
        key == other or _is_named_after(key.column, other.table) or _is_named_after(other.column, key.table)
    )


def _is_named_after(name: str, table: str) -> bool:
    return bool(_stem(name)) and _stem(table).endswith(_stem(name))


def _stem(name: str) -> str:
    """Is `order` for `orders`, `order_id`, `OrderNode` and `X-Order-Id`, and empty for `id`."""
    thing = re.sub(r"(id|pk|node|type)s?$", "", name.removeprefix("x_").replace("_", ""))
    return re.sub(r"(ies|y|[es]+)$", "", thing)
