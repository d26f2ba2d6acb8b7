"""Derives further setups from a request of a test, by replaying it and its variants."""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import count

from stormcellar.checkers.serial.statuses import CALL
from stormcellar.harness.definitions.journey.derivation.deriver import Derived, Login, derive
from stormcellar.harness.definitions.journey.derivation.mentions import login_of
from stormcellar.harness.definitions.journey.derivation.plays import Play
from stormcellar.harness.definitions.journey.messages import RecordedRequest
from stormcellar.harness.definitions.journey.stage import Contents
from stormcellar.harness.races.operations import Operation
from stormcellar.harness.races.replay.messages import LOG_IN
from stormcellar.harness.races.setups import USED_UP, PairSetup, Setups, SoloRun


def derived_setups(setups: Setups, operation: Operation) -> Iterator[tuple[Derived, PairSetup]]:
    """Each request is replayed once more, because it may only have worked or failed through what its worker
    remembered. Raises as the methods of `Setups` do."""
    home = setups.at_home(operation)
    player, original = _ReplayPlayer(setups, home.host), _as_play(home.host, home.contents)
    for derived in derive(player, original, setups.usage(home.host)):
        requests = dict.fromkeys([derived.first, derived.second])
        solos = [player.run(request, derived.contents) for request in requests]
        if all(_as_play(solo, derived.contents).works_like(original) for solo in solos):
            yield derived, PairSetup(derived.contents, solos[0], solos[-1], derivation=derived.account)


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
        """Those of the test's other requests, and then new sessions of Django's other users."""
        own = login_of(self._replay.request)
        for login in dict.fromkeys(map(login_of, self._setups.requests_of(self._original.operation.id.test))):
            if own and login and login != own:
                yield Login(login, contents)
        if any(name.lower() == "cookie" for name, _ in own):
            yield from self._new_sessions(contents)

    def _new_sessions(self, contents: Contents) -> Iterator[Login]:
        usage = self._setups.usage(self._original)
        rows = [row for key in usage.named.values() for row in usage.found_by(key)]
        ids = json.dumps(
            [value for row in rows for column, value in row.values.items() if column.endswith("id")]
        )
        for position in count():
            request = self._replay.request._replace(method=LOG_IN, target=str(position), body=ids.encode())
            solo = self._setups.run_solo(
                self._original.operation, self._replay._replace(request=request), contents
            )
            assert solo.execution.ended is not None
            if solo.execution.status != 200:
                return
            yield Login(solo.execution.ended.response.headers, solo.left)


def _as_play(solo: SoloRun, before: Contents) -> Play:
    accesses = [access for seen in solo.observation.own for access in seen.footprint.accesses]
    return Play(
        solo.execution.replay.request, solo.execution.status, before, solo.left, solo.changes, accesses
    )
