"""Derives further setups from a pair, by replaying its requests and their variants."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import count
from typing import Final

from stormcellar.checkers.serial.statuses import CALL
from stormcellar.harness.overlaps.derivation.belongings import Stored
from stormcellar.harness.overlaps.derivation.deriver import Derived, Login, derive
from stormcellar.harness.overlaps.derivation.mentions import login_of
from stormcellar.harness.overlaps.derivation.newcomers import Sent
from stormcellar.harness.overlaps.derivation.plays import Play
from stormcellar.harness.overlaps.messages import Headers, RecordedRequest
from stormcellar.harness.overlaps.stage import Contents
from stormcellar.harness.races.model.messages import LOG_IN
from stormcellar.harness.races.model.operations import Operation
from stormcellar.harness.races.model.pairs import Pair
from stormcellar.harness.races.setups.common_rows import on_common_rows, on_rows_of_other_test
from stormcellar.harness.races.setups.setups import USED_UP, NotReplayable, PairSetup, Setups, SoloRun
from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

_OF_NEW_VALUES: Final = " (a new value is the test's own with one more letter, or the next number)"


def derived_setups(
    setups: Setups, pair: Pair, usual: PairSetup, is_at_base: bool = False
) -> Iterator[tuple[Derived, PairSetup]]:
    """Derives further setups from the pair's `usual` one. Raises as the methods of `Setups` do."""
    if pair.kind == "itself":
        return _of_one_request(setups, pair)
    return _of_two_requests(setups, pair, usual, is_at_base)


def _of_two_requests(
    setups: Setups, pair: Pair, usual: PairSetup, is_at_base: bool
) -> Iterator[tuple[Derived, PairSetup]]:
    known = [usual]
    for derived, setup in _of_two_tests(setups, pair, usual) if pair.kind == "other" else ():
        known.append(setup)
        yield derived, setup
    for number, setup in enumerate(on_common_rows(setups, pair, tuple(known))):
        known.append(setup)
        yield _as_derived(setup, f"common row {number}", setup.derivation)
    if is_at_base:
        for number, setup in enumerate(on_rows_of_other_test(setups, pair, known)):
            yield _as_derived(setup, f"row {number} of the other test", setup.derivation)


def _of_two_tests(setups: Setups, pair: Pair, usual: PairSetup) -> Iterator[tuple[Derived, PairSetup]]:
    if swapped := setups.on_rows_of_guest(usual):
        account = f"{swapped.guest.operation.route} was sent to the rows of the other one's test"
        yield _as_derived(swapped, "other rows", account)
    for number, (table, setup) in enumerate(setups.on_side_rows(pair, usual)):
        account = f"{setup.guest.operation.route} was given another row of {table} that the other one changes"
        yield _as_derived(setup, f"side row {number}", account)


def _as_derived(setup: PairSetup, subject: str, account: str) -> tuple[Derived, PairSetup]:
    first, second = (solo.execution.replay.request for solo in (setup.host, setup.guest))
    derived = Derived("actor", subject, setup.contents, first, second, account)
    return derived, setup._replace(derivation=account)


def _of_one_request(setups: Setups, pair: Pair) -> Iterator[tuple[Derived, PairSetup]]:
    """Derives the setups of a request with itself. Each request is replayed once more, because it may only
    have worked or failed through what its worker remembered."""
    home = setups.at_home(pair.first)
    player, original = _ReplayPlayer(setups, home.host), _as_play(home.host, home.contents)
    past = None if pair.earlier is None else _ReplayPast(setups, player, home.host, pair.earlier)
    for derived in derive(player, original, setups.usage(home.host), past):
        requests = dict.fromkeys([derived.first, derived.second])
        solos = [player.run(request, derived.contents) for request in requests]
        first, second = (_as_play(solo, derived.contents) for solo in (solos[0], solos[-1]))
        model = derived.model or original
        is_as_derived = second.is_idle_like(model) if derived.takes_back else second.works_like(model)
        if first.works_like(model) and is_as_derived:
            is_invented = derived.subject.startswith("new ") or derived.subject == "visitor"
            account = derived.account + (_OF_NEW_VALUES if is_invented else "")
            yield derived, PairSetup(derived.contents, solos[0], solos[-1], derivation=account)


class _ReplayPlayer:
    """Implements `Player` with the workers of the `original`."""

    def __init__(self, setups: Setups, original: SoloRun) -> None:
        self._setups, self._original = setups, original
        self._replay = original.execution.replay
        self.noun = "call" if self._replay.request.method == CALL else "request"

    def play(self, request: RecordedRequest, contents: Contents) -> Play:
        return _as_play(self.run(request, contents), contents)

    def run(self, request: RecordedRequest, contents: Contents) -> SoloRun:
        operation, replay = self._original.operation, self._replay._replace(request=request)
        solo = self._setups.run_solo(operation, replay, contents)
        if solo.execution.status in USED_UP:
            self._setups.replays.retire(replay.capture.address)
            solo = self._setups.run_solo(operation, replay, contents)
        return solo

    def logins(self, contents: Contents) -> Iterator[Login]:
        """The logins of the test's other requests, and then new sessions of Django's other users."""
        own = login_of(self._replay.request)
        for login in dict.fromkeys(map(login_of, self._setups.requests_of(self._original.operation.id.test))):
            if own and login and login != own:
                yield Login(login, contents)
        usage = self._setups.usage(self._original)
        rows = [row for key in usage.named.values() for row in usage.found_by(key)]
        ids = [value for row in rows for column, value in row.values.items() if column.endswith("id")]
        yield from self.new_sessions(ids, contents)

    def new_sessions(self, ids: Sequence[str], contents: Contents) -> Iterator[Login]:
        """The users with these ids come first."""
        if not any(name.lower() == "cookie" for name, _ in login_of(self._replay.request)):
            return
        body = json.dumps(ids).encode()
        for position in count():
            request = self._replay.request._replace(method=LOG_IN, target=str(position), body=body)
            solo = self._setups.run_solo(
                self._original.operation, self._replay._replace(request=request), contents
            )
            assert solo.execution.ended is not None
            if solo.execution.status != 200:
                return
            yield Login(solo.execution.ended.response.headers, solo.left)


class _ReplayPast:
    """Implements `Past` with the `earlier` operations of the test."""

    def __init__(
        self, setups: Setups, player: _ReplayPlayer, original: SoloRun, earlier: Sequence[Operation]
    ) -> None:
        self._setups, self._player, self._earlier = setups, player, earlier
        self.catalog = original.catalog

    @cached_property
    def earlier(self) -> Sequence[Sent] | None:
        if not all(map(self._setups.has_captured, self._earlier)):
            return None
        try:
            homes = [self._setups.at_home(operation) for operation in self._earlier]
        except NotReplayable:
            return None
        return [Sent(_as_play(home.host, home.contents), self._setups.usage(home.host)) for home in homes]

    def play_earlier(self, position: int, request: RecordedRequest, contents: Contents) -> Play:
        solo = self._setups.at_home(self._earlier[position]).host
        return _ReplayPlayer(self._setups, solo).play(request, contents)

    def with_rows(self, contents: Contents, rows: Sequence[Stored]) -> Contents | None:
        try:
            return self._setups.with_rows(contents, [(table, row.values) for table, row in rows])
        except NotRestorable:
            return None

    def log_in(self, id: str, contents: Contents) -> tuple[Headers, Contents] | None:
        return next(self._player.new_sessions([id], contents), None)


def _as_play(solo: SoloRun, before: Contents) -> Play:
    accesses = [access for seen in solo.observation.own for access in seen.footprint.accesses]
    execution = solo.execution
    response = execution.ended.response if execution.ended else None
    return Play(
        execution.replay.request, execution.status, before, solo.left, solo.changes, accesses, response
    )
