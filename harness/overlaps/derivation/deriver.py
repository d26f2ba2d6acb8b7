"""Derives pairs of requests from one that works: at its limit, with its mirror image, and with another actor.

It sends requests one at a time, and keeps a pair if each of the two works by itself on the same contents. So
users could bring about every pair, and a race between them is real. The only rows that it writes itself are
those of a newcomer (`newcomers.py`).

It reaches a limit by repeating a request, and not by setting the stock to 1, because we cannot know which
other rows depend on that number.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, islice, repeat
from typing import Final, Literal, NamedTuple, Protocol

from stormcellar.checkers.operations import counted
from stormcellar.checkers.serial.changes import bare_name
from stormcellar.harness.overlaps.derivation import optional_keys, variants
from stormcellar.harness.overlaps.derivation.mentions import login_of, with_login
from stormcellar.harness.overlaps.derivation.newcomers import Actor, Newcomers, Past, Sent
from stormcellar.harness.overlaps.derivation.plays import Play
from stormcellar.harness.overlaps.derivation.usage import Usage
from stormcellar.harness.overlaps.derivation.variants import Series, Variant
from stormcellar.harness.overlaps.derivation.visitors import second_visitor
from stormcellar.harness.overlaps.messages import Headers, RecordedRequest
from stormcellar.harness.overlaps.stage import Contents

REPETITIONS_MAX: Final = 25
"""A limit is found if it refuses one of this many repetitions."""
GUESSES_MAX: Final = 2
"""How many rows, and how many other logins, are tried for one variant."""
ACTORS_MAX: Final = 3
"""How many ways of making a newcomer are tried."""

Kind = Literal["limit", "mirror", "actor"]


class Derived(NamedTuple):
    """Each of the two requests works by itself on these `contents`. They may be equal. `account` tells the
    user how they were derived, and `subject` tells the pairs of one kind apart. Both work like the original,
    or like their `model` if they have one. But if the second one `takes_back` the first one's change, it only
    has work once that one has run."""

    kind: Kind
    subject: str
    contents: Contents
    first: RecordedRequest
    second: RecordedRequest
    account: str
    model: Play | None = None
    takes_back: bool = False

    @property
    def name(self) -> str:
        """Is the same in each command, because it has no ids."""
        return f"{self.kind}: {self.subject}"


class Login(NamedTuple):
    """Headers that are valid in these contents."""

    headers: Headers
    contents: Contents


class Player(Protocol):
    noun: str
    """What an account calls the request."""

    def play(self, request: RecordedRequest, contents: Contents) -> Play:
        """Restores the contents, and sends the request by itself."""

    def logins(self, contents: Contents) -> Iterable[Login]:
        """The logins of other users that cannot be read from the rows, because they are signed."""


def derive(player: Player, original: Play, usage: Usage, past: Past | None = None) -> list[Derived]:
    """`usage` is that of the `original`. Without its `past`, there is no second user or visitor, and no
    sibling. Raises what the player
    raises."""
    if not original.work:
        return []
    deriver = _Deriver(player, original, usage)
    distinct: dict[object, Derived] = {}
    kinds = deriver.mirror_images(), deriver.limits(), deriver.second_times(), deriver.actors()
    for derived in chain(*kinds, deriver.other_paths()):
        distinct.setdefault((id(derived.contents), derived.first, derived.second), derived)
    found = list(distinct.values())
    if past is None:
        return found
    found += deriver.with_newcomers(past, [*found])
    if not any(derived.kind == "actor" and derived.first != derived.second for derived in found):
        found += [*deriver.with_visitor(past), *deriver.with_sibling()]
    return found


def other_paths(player: Player, original: Play, usage: Usage) -> list[Derived]:
    """The pairs of `derive` in which the request meets a unique index in another way than in its test. They
    only take a few plays."""
    return list(_Deriver(player, original, usage).other_paths())


class _Deriver:
    def __init__(self, player: Player, original: Play, usage: Usage) -> None:
        self._player, self._original, self._usage = player, original, usage
        self._plays: dict[tuple[RecordedRequest, int], Play] = {}
        self._logins: dict[int, list[Login]] = {}
        """Both are by the identity of the contents."""

    # Up to the limit ---------------------------------------------------------------------------------

    def limits(self) -> Iterator[Derived]:
        yield from filter(None, map(self._limit_of, self._repetitions()))

    def second_times(self) -> Iterator[Derived]:
        """The first use of a counter may insert its row, so that only later ones run the update."""
        original = self._original
        only_inserted = original.tables - original.updated_tables
        for series in self._repetitions() if only_inserted else ():
            if (first := next(series.requests, None)) is None:
                continue
            second, play = next(series.requests, first), self._play(first, original.after)
            tables = only_inserted & play.updated_tables & play.checked_tables
            if tables and self._play(second, original.after).works_like(original):
                noun = self._player.noun
                account = f"the {noun} first ran once, so that its row of {min(tables)} exists"
                account += f"; each repetition has {series.words}" if series.words else ""
                yield Derived("actor", "second time", original.after, first, second, account)
                return

    def _repetitions(self) -> list[Series]:
        """If even the first repetition is refused, it may be a duplicate, so the request is varied."""
        if not self._original.checked_tables:
            return []
        if self._is_repeatable():
            return [Series("repetitions", "", repeat(self._original.request))]
        return [*variants.new_keys(self._usage), *variants.other_rows(self._usage)]

    def _is_repeatable(self) -> bool:
        return self._play(self._original.request, self._original.after).works_like(self._original)

    def _limit_of(self, series: Series) -> Derived | None:
        """A refusal only shows a limit if that request would have worked in the place of the last success.
        Any other one is skipped."""
        last, successes, skipped = self._original, 0, 0
        for request in islice(series.requests, REPETITIONS_MAX):
            following = self._play(request, last.after)
            does_less = successes > 0 and following.tables < last.tables
            if following.works_like(self._original) and not does_less:
                if not following.reads_work_of(last):
                    return None
                last, successes = following, successes + 1
            elif request == last.request or self._play(request, last.before).works_like(self._original):
                account = _account_of_limit(self._player.noun, series.words, successes)
                return Derived("limit", series.subject, last.before, last.request, request, account)
            elif (skipped := skipped + 1) == GUESSES_MAX:
                break
        return None

    # Other paths -------------------------------------------------------------------------------------

    def other_paths(self) -> Iterator[Derived]:
        return chain(self._with_found_row(), self._with_filled_columns())

    def _with_found_row(self) -> Iterator[Derived]:
        """A request may create a row if that is missing, such as a tag. Its unique index then makes the other
        request wait, which hides every later race until the row exists."""
        original = self._original
        inserted = {change.table for change in original.work if change.kind == "new"}
        if not (created := inserted & original.checked_tables):
            return
        again = self._play(original.request, original.after)
        found = created - again.tables
        if found and again.status == original.status and again.builds_on(original):
            account = f"the {self._player.noun} first ran once, so that its row of {min(found)} exists"
            yield Derived("actor", "found row", original.after, again.request, again.request, account, again)

    def _with_filled_columns(self) -> Iterator[Derived]:
        """Two rows may not collide as long as an optional column of their unique index is empty."""
        original = self._original
        for table, values in islice(optional_keys.empty_in_index(self._usage), GUESSES_MAX):
            request = optional_keys.with_fields(original.request, values)
            if request is None or table not in self._play(original.request, original.after).tables:
                continue
            filled = self._play(request, original.before)
            rows = [change.values for change in filled.changes if change.table == table]
            stored = [column for column in values if any(row.get(column) == values[column] for row in rows)]
            if stored and filled.works_like(original):
                columns = ", ".join(stored)
                account = f"both {self._player.noun}s have the same {columns}, which the test leaves empty"
                yield Derived(
                    "actor", f"filled {table}.{columns}", original.before, request, request, account
                )

    # Mirror images and other actors ------------------------------------------------------------------

    def mirror_images(self) -> Iterator[Derived]:
        """Money can often only be sent back once it has arrived, so an exchange is also tried after the
        original."""
        original, usage = self._original, self._usage
        exchanges = list(islice(variants.exchanges(usage), GUESSES_MAX))
        image = (
            self._first_rival("mirror", "rows", exchanges, original.before)
            or self._first_rival("mirror", "rows", exchanges, original.after)
            or self._first_rival("mirror", "rows", variants.counterparts(usage), original.before)
        )
        if image:
            yield image
        if image and image.second.body != original.request.body:
            return  # it has already reordered the lists that matter
        reversal = variants.reversal(original.request)
        if reversal and self._is_rival(reversal.request, original.before):
            yield self._pair("mirror", "lists", reversal, original.before)

    def actors(self) -> Iterator[Derived]:
        """A new key only makes another actor if the same key is refused."""
        original, usage = self._original, self._usage
        if not original.competes_with(original):
            return
        for login in self._other_logins(original.before):
            variant = Variant(with_login(original.request, login.headers), "another login")
            if self._is_rival(variant.request, login.contents):
                yield self._pair("actor", "login", variant, login.contents)
                break
        all_series = [series for series in variants.other_rows(usage) if not series.is_of_login]
        if original.checked_tables and not self._is_repeatable():
            all_series += variants.new_keys(usage)
        for series in all_series:
            guesses = (Variant(request, series.words) for request in series.requests)
            if derived := self._first_rival("actor", series.subject, guesses, original.before):
                yield derived

    def _first_rival(
        self, kind: Kind, subject: str, guesses: Iterable[Variant], contents: Contents
    ) -> Derived | None:
        """A guess that is refused may only need the login of the user to whom its row belongs."""
        for guess in islice(guesses, GUESSES_MAX):
            if self._is_rival(guess.request, contents):
                return self._pair(kind, subject, guess, contents)
            if self._play(guess.request, contents).works_like(self._original):
                continue
            for login in self._other_logins(contents):
                variant = Variant(
                    with_login(guess.request, login.headers), f"another login and {guess.words}"
                )
                if self._is_rival(variant.request, login.contents):
                    return self._pair(kind, subject, variant, login.contents)
        return None

    def _is_rival(self, request: RecordedRequest, contents: Contents) -> bool:
        """Whether it and the original both work on these contents, and compete there."""
        original = self._original
        if request == original.request or not (rival := self._play(request, contents)).works_like(original):
            return False
        own = original if contents is original.before else self._play(original.request, contents)
        return own.works_like(original) and own.competes_with(rival)

    def _pair(self, kind: Kind, subject: str, variant: Variant, contents: Contents) -> Derived:
        relation = "the mirror image" if kind == "mirror" else "a copy"
        noun = self._player.noun
        account = f"one {noun} is {relation} of the other, with {variant.words}"
        if contents is self._original.after:
            account = f"the {noun} first ran once; then {account}"
        return Derived(kind, subject, contents, self._original.request, variant.request, account)

    def _other_logins(self, contents: Contents) -> list[Login]:
        if id(contents) not in self._logins:
            of_rows = [series.requests for series in variants.other_rows(self._usage) if series.is_of_login]
            logins = (Login(login_of(request), contents) for request in chain(*of_rows))
            self._logins[id(contents)] = list(
                islice(chain(logins, self._player.logins(contents)), GUESSES_MAX)
            )
        return self._logins[id(contents)]

    # Newcomers ---------------------------------------------------------------------------------------

    def with_newcomers(self, past: Past, found: Collection[Derived]) -> Iterator[Derived]:
        """Adds the pairs for which the test's own rows were not enough."""
        original = self._original
        if not original.competes_with(original):
            return
        newcomers, roots = Newcomers(past, Sent(original, self._usage)), set[str]()
        for actor in islice(newcomers.actors(self._is_repeatable), ACTORS_MAX):
            kinds = {derived.kind for derived in found if derived.subject in ("login", *actor.tables)}
            if actor.root.table in roots or {"actor", "limit"} <= kinds:
                continue
            second = newcomers.add(actor, original.before)
            if second is None or not self._is_rival(second.request, second.contents):
                continue
            roots.add(actor.root.table)
            subject = f"a new row of {actor.root.table}"
            if "actor" not in kinds:
                yield self._pair("actor", subject, Variant(second.request, second.words), second.contents)
            if "limit" not in kinds and (limit := self._limit_of_newcomers(newcomers, actor, subject)):
                yield limit

    def with_visitor(self, past: Past) -> Iterator[Derived]:
        original = self._original
        second = (
            second_visitor(past, Sent(original, self._usage)) if original.competes_with(original) else None
        )
        if second and self._is_rival(second.request, second.contents):
            yield self._pair("actor", "visitor", Variant(second.request, second.words), second.contents)

    def with_sibling(self) -> Iterator[Derived]:
        """A request may move something from one row to another, as the mark of the default address. The same
        request for the first row then changes nothing by itself, but still competes with the original."""
        original = self._original
        updated = Counter(change.table for change in original.work if change.kind == "changed")
        moved_within = {bare_name(table) for table, rows in updated.items() if rows > 1}
        for series in variants.other_rows(self._usage):
            for request in islice(series.requests, GUESSES_MAX) if series.subject in moved_within else ():
                is_idle = self._play(request, original.before).is_idle_like(original)
                if is_idle and self._play(request, original.after).works_like(original):
                    variant = Variant(request, series.words)
                    yield self._pair("actor", "sibling", variant, original.before)._replace(takes_back=True)
                    return

    def _limit_of_newcomers(self, newcomers: Newcomers, actor: Actor, subject: str) -> Derived | None:
        """They send the request in turn, until one is refused that would have worked just before."""
        last = original = self._original
        if not original.checked_tables:
            return None
        for successes in range(REPETITIONS_MAX):
            newcomer = newcomers.add(actor, last.after)
            following = self._play(newcomer.request, newcomer.contents) if newcomer else None
            if following and following.works_like(original) and not following.tables < last.tables:
                if not following.reads_work_of(last):
                    return None
                last = following
                continue
            rival = newcomers.add(actor, last.before) if successes else None
            if rival is None or not self._play(rival.request, rival.contents).works_like(original):
                return None
            account = _account_of_limit(self._player.noun, rival.words, successes)
            return Derived("limit", subject, rival.contents, last.request, rival.request, account)
        return None

    def _play(self, request: RecordedRequest, contents: Contents) -> Play:
        if (request, id(contents)) not in self._plays:
            self._plays[request, id(contents)] = self._player.play(request, contents)
        return self._plays[request, id(contents)]


def _account_of_limit(noun: str, words: str, successes: int) -> str:
    if not successes:
        return f"one {noun} is a copy of the other, with {words}, and no longer works after that one"
    times = "once" if successes == 1 else counted(successes, "time")
    account = f"the {noun} first ran {times}, which leaves room for only one more"
    return f"{account}; each repetition has {words}" if words else account
