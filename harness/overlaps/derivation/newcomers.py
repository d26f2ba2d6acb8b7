"""Adds a second user to a test that has only one, or a second row of another kind that stands by itself.

The test's history is repeated for the newcomer. What the test has stored itself is copied with new keys, as
if its fixtures had run twice. What its earlier requests have made is never copied, because the application
might refuse a second one. These requests are sent again instead.

The newcomer's login comes from a table of tokens, from `force_authenticate`, from a request of the same
test, or from a new session of Django. We never forge a signed token.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Final, NamedTuple, Protocol

from stormcellar.checkers.operations import counted
from stormcellar.checkers.serial.changes import Change, bare_name
from stormcellar.harness.overlaps.derivation.belongings import Place, Schema, Stored, keys_of
from stormcellar.harness.overlaps.derivation.mentions import Mention, login_of, with_login
from stormcellar.harness.overlaps.derivation.plays import Play, may_find
from stormcellar.harness.overlaps.derivation.usage import Key, Row, Usage, row_of
from stormcellar.harness.overlaps.derivation.variants import new_value
from stormcellar.harness.overlaps.messages import Headers, RecordedRequest, Response
from stormcellar.harness.overlaps.stage import Contents
from stormcellar.harness.statements.datastores.catalog import Catalog

BELONGINGS_MAX: Final = 50
ID_DISTANCE: Final = 20_000
ID_STEP: Final = 10
"""The ids of copies begin this far above the highest one, which a shifted sequence does not reach, and a
smallint still holds. They leave gaps for the ids that a database gives next."""
_TOKEN: Final = re.compile(r"(access|auth|id)?_?token|access|jwt|(api_?)?key", re.IGNORECASE)
_SECRET: Final = re.compile(r"\w{20,}")


class Sent(NamedTuple):
    """A request of the test, on the rows that it has found there."""

    play: Play
    usage: Usage


class Past(Protocol):
    """What has led up to a request in its test."""

    catalog: Catalog

    @property
    def earlier(self) -> Sequence[Sent] | None:
        """The requests and calls before it, or None if some of them cannot be replayed."""

    def play_earlier(self, position: int, request: RecordedRequest, contents: Contents) -> Play: ...

    def with_rows(self, contents: Contents, rows: Sequence[Stored]) -> Contents | None:
        """Is None if the database refuses them."""

    def log_in(self, id: str, contents: Contents) -> tuple[Headers, Contents] | None:
        """A new session for the user with this id, if the framework can make one."""


class Actor(NamedTuple):
    """A `root`, such as a user, with the `rows` that belong to it. The `shared` rows refer to it, too, but
    they are what two actors compete for, such as an event that this user has created."""

    root: Stored
    rows: Sequence[Stored]
    shared: frozenset[Place]

    @property
    def tables(self) -> set[str]:
        return {each.table for each in self.rows}


class Newcomer(NamedTuple):
    """Its form of the request, and contents that have its rows. `words` say how these were made."""

    request: RecordedRequest
    contents: Contents
    words: str


class Newcomers:
    """Makes newcomers for one request, the `original`."""

    def __init__(self, past: Past, original: Sent) -> None:
        self._past, self._original = past, original
        self._schema = Schema(past.catalog, original.usage)
        self._values = _NewValues(original.usage)

    def actors(self, is_repeatable: Callable[[], bool]) -> Iterator[Actor]:
        """Those whose rows may keep the request from racing with a copy of itself, although it also changes
        something that is not theirs."""
        usage = self._original.usage
        named = [Stored(key.table, row) for key in usage.named.values() for row in _single(key, usage)]
        for root in self._roots():
            below = {each.place for each in self._schema.belongings(root.place, (), usage)[1:]}
            is_login = {each.place for each in self._of_login()}
            named_below = frozenset({each.place for each in named} & below - is_login)
            for shared in dict.fromkeys([named_below, frozenset()]):
                actor = Actor(root, self._schema.belongings(root.place, shared, usage), shared)
                is_small = len(actor.rows) <= BELONGINGS_MAX
                if is_small and self._changes_more(actor) and self._is_behind_own_rows(actor, is_repeatable):
                    yield actor

    def add(self, actor: Actor, contents: Contents) -> Newcomer | None:
        if (earlier := self._past.earlier) is None:
            return None
        history = [*earlier, self._original]
        return _Arrival(self._past, self._schema, self._values, actor, history, contents).complete()

    def _roots(self) -> list[Stored]:
        """The users first. Any other row must refer to nothing, because we cannot know whether its parent may
        have two of its kind."""
        usage = self._original.usage
        used = [Stored(key.table, row) for key in usage.lookups for row in _single(key, usage)]
        roots = [parent for each in self._of_login() for parent in self._schema.parents(each, usage)]
        roots += [*self._of_login(), *(each for each in used if _has_password(each))]
        waiting = [Stored(key.table, row) for key in usage.named.values() for row in _single(key, usage)]
        seen: set[Place] = set()
        for stored in waiting:
            if stored.place not in seen:
                seen.add(stored.place)
                parents = self._schema.parents(stored, usage)
                waiting += parents
                if not parents or _has_password(stored):
                    roots.append(stored)
        return list({root.place: root for root in roots}.values())

    def _of_login(self) -> list[Stored]:
        usage = self._original.usage
        keys = [key for mention, key in usage.named.items() if mention.place == "login"]
        return [Stored(key.table, row) for key in keys for row in _single(key, usage)]

    def _is_behind_own_rows(self, actor: Actor, is_repeatable: Callable[[], bool]) -> bool:
        """Whether it locks or changes one of them, or adds a row to them that it cannot add twice."""
        play = self._original.play
        for access in play.accesses:
            rows = [row for table, row in actor.rows if table == bare_name(access.name)]
            if access.use in ("lock", "update", "delete") and any(
                may_find(access, row.values) for row in rows
            ):
                return True
        new = [_stored(change) for change in play.work if change.kind == "new"]
        references = {key for each in new for key in self._schema.references(each)}
        return not references.isdisjoint(keys_of(actor.rows)) and not is_repeatable()

    def _changes_more(self, actor: Actor) -> bool:
        """Whether it changes a shared row, or adds a row to one and also reads that table."""
        play, own = self._original.play, keys_of(actor.rows)
        places = {each.place for each in actor.rows}
        for change in play.work:
            if change.kind != "new":
                if _stored(change).place not in places:
                    return True
            elif change.table in play.checked_tables and set(self._schema.references(_stored(change))) - own:
                return True
        return False


class _NewValues:
    """Gives values that no row of the test and no earlier newcomer has."""

    def __init__(self, usage: Usage) -> None:
        self._usage = usage
        self._given = Counter[tuple[str, str]]()

    def instead_of(self, stored: Stored, column: str) -> str:
        old, place = stored.row.values[column], (stored.table, column)
        taken = {row.values.get(column, "") for row in self._usage.rows(stored.table)}
        for number in count(self._given[place] + 1):
            if old.isdecimal() and [column] == stored.row.primary:
                highest = max(int(value) for value in (old, *taken) if value.isdecimal())
                value = str(highest + ID_DISTANCE + number * ID_STEP)
            elif _SECRET.fullmatch(old) and len(old) != 32:  # it may fill its column
                value = f"{old[:-4]}{number:04}"
            else:
                value = new_value(old, number)
            if value not in taken:
                break
        self._given[place] = number
        return value


class _Arrival:
    """Repeats the `history` for one newcomer. Its last request is only rewritten."""

    def __init__(
        self,
        past: Past,
        schema: Schema,
        values: _NewValues,
        actor: Actor,
        history: Sequence[Sent],
        contents: Contents,
    ) -> None:
        self._past, self._schema, self._values = past, schema, values
        self._actor, self._history, self._contents = actor, history, contents
        self._own = [schema.belongings(actor.root.place, actor.shared, sent.usage) for sent in history]
        """The actor's rows before each request."""
        self._done: set[Place] = set()
        self._renamed: dict[Key, str] = {}
        """The newcomer's value for each key of the actor."""
        self._login: Headers = ()
        """Is empty until the newcomer has been given a session or a token."""
        self._copied: list[str] = []
        self._repeated = 0

    def complete(self) -> Newcomer | None:
        """Is None if the request would still be the first actor's, as with a token that is signed."""
        *earlier, last = self._history
        for position in range(len(earlier)):
            if not (self._copy(self._own[position]) and self._repeat(position)):
                return None
        if not self._copy(self._own[-1]):
            return None
        request = self._rewritten(last)
        if self._login:
            request = with_login(request, self._login)
        elif keys_of(self._own[-1]).isdisjoint(map(self._schema.target_of, last.usage.named.values())):
            return None
        return Newcomer(request, self._contents, self._words())

    def _copy(self, rows: Sequence[Stored]) -> bool:
        if not (rows := [each for each in rows if each.place not in self._done]):
            return True
        for each in rows:
            self._rename_keys(each, self._looked_up(each))
        copies = [
            Stored(table, row._replace(values={**row.values, **self._differences(Stored(table, row))}))
            for table, row in rows
        ]
        if (contents := self._past.with_rows(self._contents, copies)) is None:
            return False
        self._contents = contents
        self._done.update(each.place for each in rows)
        self._copied += [each.table for each in rows]
        if rows[0].place == self._actor.root.place and _has_password(rows[0]):
            id = copies[0].place[1][0] or ""
            self._login, self._contents = self._past.log_in(id, contents) or ((), contents)
        return True

    def _repeat(self, position: int) -> bool:
        """Skips a request that only concerns other rows. One that changes nothing may be the login."""
        sent = self._history[position]
        inserted = {bare_name(change.table) for change in sent.play.changes if change.kind == "new"}
        before = {each.place for each in self._own[position]}
        made = [each for each in self._own[position + 1] if each.place not in before]
        made = [each for each in made if each.table in inserted]
        changed = {_stored(change).place for change in sent.play.changes if change.kind != "new"}
        may_log_in = not sent.play.changes and login_of(self._history[-1].play.request)
        if not (made or changed & before or may_log_in):
            return True
        if (play := self._play(position)) is None:
            return not sent.play.changes
        self._contents, self._repeated = play.after, self._repeated + 1
        self._note_successors(made, [_stored(change) for change in play.changes if change.kind == "new"])
        usual = self._login or login_of(self._rewritten(self._history[-1]))
        self._login = login_after(play, usual) or self._login
        return True

    def _note_successors(self, made: Sequence[Stored], new: Sequence[Stored]) -> None:
        """Takes the rows that a request has `made` for the actor, and those that it has made this time."""
        self._done.update(each.place for each in made)
        for table in {each.table for each in made}:
            olds, news = ([row.values for name, row in rows if name == table] for rows in (made, new))
            for old, values in zip(olds, news, strict=False):
                for column in old.keys() & values.keys():
                    if old[column] != values[column]:
                        self._renamed[Key.of(table, column, old[column])] = values[column]

    def _play(self, position: int) -> Play | None:
        """The request may be somebody else's, such as an administrator's, so it also gets its own login."""
        sent = self._history[position]
        request = self._rewritten(sent)
        forms = [with_login(request, self._login)] if self._login and login_of(request) else []
        for form in [*forms, request]:
            play = self._past.play_earlier(position, form, self._contents)
            if play.status == sent.play.status and play.tables >= sent.play.tables:
                return play
        return None

    def _rewritten(self, sent: Sent) -> RecordedRequest:
        """The request with the newcomer's keys, and with new values for the unique ones that it stores."""
        text = sent.usage.text
        for change in sent.play.changes:
            if change.kind == "new":
                self._rename_keys(_stored(change), only_in=sent.usage)
        values: dict[Mention, str] = {}
        for mention, key in sent.usage.named.items():
            if (value := self._new_value(key)) is not None:
                values[mention] = value
        for key, value in self._renamed.items():
            for mention in text.mentions(key.value) if not key.value.isdecimal() else ():
                if not any(map(mention.overlaps, (*values, *sent.usage.named))):
                    values[mention] = value
        return text.rewritten(values)

    def _rename_keys(
        self, stored: Stored, columns: Collection[str] = (), only_in: Usage | None = None
    ) -> None:
        """Chooses new values for these columns and the unique ones, or only for those in a request."""
        different = {*columns, *self._differences(stored)}
        for column in sorted({*columns, *self._schema.must_differ(stored, different)}):
            value = stored.row.values[column]
            if only_in is None or (only_in.text.mentions(value) and not value.isdecimal()):
                self._renamed[Key.of(stored.table, column, value)] = self._values.instead_of(stored, column)

    def _looked_up(self, stored: Stored) -> set[str]:
        """The columns by which the requests find the root, because a name need not have a unique index."""
        if stored.place != self._actor.root.place:
            return set()
        keys = {key for sent in self._history for key in sent.usage.named.values()} & keys_of([stored])
        return {key.column for key in keys if not self._schema.link(key.table, key.column)}

    def _differences(self, stored: Stored) -> dict[str, str]:
        values = {
            column: self._new_value(Key.of(stored.table, column, value))
            for column, value in stored.row.values.items()
        }
        return {column: value for column, value in values.items() if value is not None}

    def _new_value(self, key: Key) -> str | None:
        return self._renamed.get(self._schema.target_of(key))

    def _words(self) -> str:
        root = self._actor.root.table
        words = f"a new row of {root}"
        if others := [table for table in dict.fromkeys(self._copied) if table != root]:
            words += f", copied from the test's together with its rows of {', '.join(others)}"
        elif self._copied:
            words += ", copied from the test's"
        if self._repeated:
            words += f", for which {counted(self._repeated, 'earlier step')} of the test ran again"
        return words


def login_after(play: Play, login: Headers) -> Headers:
    """The login with the cookies and the token that a request was given, or nothing if it got none. A request
    that already has a token may get another kind of token, such as an invitation."""
    if play.response is None:
        return ()
    given = [value for name, value in play.response.headers if name.lower() == "set-cookie"]
    cookies = _cookies([value.partition(";")[0] for value in given])
    has_token = any(name.lower() != "cookie" for name, _ in login_of(play.request))
    token = "" if has_token else _token_in(play.response)
    renewed = []
    for name, value in login:
        if name.lower() == "cookie":
            value = "; ".join(map("=".join, (_cookies(value.split(";")) | cookies).items()))
        elif token and "csrf" not in name.lower():
            value = " ".join([*value.split()[:-1], token])
        renewed.append((name, value))
    return tuple(renewed) if tuple(renewed) != login else ()


def _cookies(assignments: Sequence[str]) -> dict[str, str]:
    parts = [assignment.strip().partition("=") for assignment in assignments]
    return {name: value for name, _, value in parts if name}


def _token_in(response: Response) -> str:
    tokens: list[str] = []

    def note(members: Mapping[str, object]) -> None:
        tokens.extend(own for name, own in members.items() if isinstance(own, str) and _TOKEN.fullmatch(name))

    with suppress(ValueError, RecursionError):
        json.loads(response.content, object_hook=note)
    return next(iter(tokens), "")


def _stored(change: Change) -> Stored:
    return Stored(bare_name(change.table), row_of(change.key, change.before or change.values))


def _single(key: Key, usage: Usage) -> list[Row]:
    rows = usage.found_by(key)
    return rows if len(rows) == 1 and rows[0].primary else []


def _has_password(stored: Stored) -> bool:
    return any("password" in column for column in stored.row.values)
