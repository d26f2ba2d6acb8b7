"""Moves the request of one test, the guest, to the rows that the request of another test, the host, uses.

The guest's statements show which keys it looks up, and we replace these wherever its request has them. The
rows and the statements are never changed, so even a wrong guess gives a request that a client could send.

A key may be a number, a UUID, a slug or a global id of GraphQL, in the path, the query, a header or the
body. A signed or hashed id is only replaced if both requests give it the same name, and an id that a mock
supplies is never replaced. If the host changes several rows of a table, the guest is sent to up to
`ROWS_MAX` of them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice, product
from typing import Final
from urllib.parse import unquote

from stormcellar.checkers.serial.model import has_written
from stormcellar.harness.overlaps.derivation.mentions import Mention, normal
from stormcellar.harness.overlaps.derivation.usage import Key, Row, Usage, is_named_after
from stormcellar.harness.overlaps.messages import RecordedRequest

GUESSES_MAX: Final = 2
"""The ways of choosing the host's rows that are tried, because each costs replays."""
ROWS_MAX: Final = 3
_CODE: Final = re.compile(r"(?=.*(\d|[a-z].*[A-Z].*[A-Z])).{8,}")
_VERSION: Final = re.compile(r"v\d+")


def moved_requests(guest: Usage, host: Usage) -> list[RecordedRequest]:
    """The forms in which the guest may work on the rows of the host, the likeliest to meet it first."""
    moves = [_mentions_to(guest, values) for values in islice(_guesses(guest, host), GUESSES_MAX)]
    moves.insert(0, moves[0] | _borrowed_codes(guest, host))
    requests = [guest.text.rewritten(move) for move in moves]
    if all(host.found_by(key) or not guest.found_by(key) for key in guest.named.values()):
        requests.append(guest.request)
    return list(dict.fromkeys(requests))


def moved_to_each_row(guest: Usage, host: Usage) -> Iterator[tuple[str, RecordedRequest]]:
    """Moves the guest to each row of a table in which the host changes several, and names that table. The
    host may guard the row that it names, and be careless with the others."""
    values = next(_guesses(guest, host))
    for key in filter(guest.changes_row, values):
        rows = [row for row in host.changed(key.table) if key.column in row.values]
        for row in rows[:ROWS_MAX] if len(rows) > 1 else ():
            yield key.table, guest.text.rewritten(_mentions_to(guest, values | {key: row.values[key.column]}))


def moved_to_row(guest: Usage, host: Usage, table: str, row: Row) -> RecordedRequest:
    """The guest with this row of the host in the place of the one that it changes. It may name that row, or
    a row that refers to it, as a profile refers to its user."""
    values = next(_guesses(guest, host))
    for key in sorted(values, key=lambda key: key.table != table):
        targets = (
            [row]
            if key.table == table and guest.changes_row(key)
            else _referring(key, table, row, guest, host)
        )
        if targets and key.column in targets[0].values:
            values[key] = targets[0].values[key.column]
            break
    return guest.text.rewritten(_mentions_to(guest, values))


def _referring(key: Key, table: str, row: Row, guest: Usage, host: Usage) -> list[Row]:
    """The host's rows that refer to this row, as the row of the guest's key refers to one that it changes."""
    for named, own in product(guest.found_by(key), guest.changed(table)):
        if len(own.primary) == 1 and (primary := own.primary[0]) in row.values:
            for column in _references(named, key.table, Key.of(table, primary, own.values[primary])):
                if is_named_after(column, table):
                    return [
                        its for its in host.rows(key.table) if its.has(column, normal(row.values[primary]))
                    ]
    return []


def owner_of(row: Row, table: str, guest: Usage) -> str:
    """The id of the other user as whom the guest would change this row, if it changes one of its own user.
    We take its user to be the first row that it finds by a primary key which its request does not have."""
    unnamed = [key for key in guest.lookups if key not in guest.named.values()]
    for user in unnamed:
        if any([user.column] == found.primary for found in guest.found_by(user)):
            columns = [column for own in guest.changed(table) for column in _references(own, table, user)]
            return row.values.get(columns[0], "") if columns and not row.has(columns[0], user.value) else ""
    return ""


def _references(row: Row, table: str, key: Key) -> list[str]:
    """The columns in which a row of this table may have the key, the likeliest first."""
    columns = [column for column in row.values if column != "id" and column.endswith("id")]
    having = [each for each in ([key.column] if table == key.table else columns) if row.has(each, key.value)]
    return sorted(having, key=lambda column: not is_named_after(column, key.table))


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
    in_path = {own for where, own in guest.named.items() if where.place == "path"}
    if guest.route == host.route and in_path and key not in in_path and not is_written(key):
        return True  # such as two sets of tags for one article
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
