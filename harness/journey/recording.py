"""Records a journey: each request, with the contents of the databases before it.

A request can then be sent again at any time, because its ids, tokens and cookies fit those contents.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple

import msgspec

from stormcellar.harness.journey.messages import NO_PAGE, Request, Response
from stormcellar.harness.journey.proxy import Proxy
from stormcellar.harness.journey.rows import READS, Change, Contents
from stormcellar.harness.journey.stage import LOOKS_S, Stage

REQUESTS_MAX: Final = 100
WATCH_S: Final = {(True, True): 2.5, (True, False): 1.2, (False, True): 0.3, (False, False): 0.02}
"""How long jobs are awaited at first, by whether the service has workers and whether it is simulated."""


class Stop(NamedTuple):
    """A request of the journey, with its status, the contents before it, and the tables that it had changed
    when it was answered."""

    request: Request
    status: int
    before: Contents
    tables: frozenset[str] = frozenset()


class RequestSummary(msgspec.Struct, frozen=True):
    """`repeats` says whether the request had the same status when it was sent again after a restore."""

    title: str
    status: int
    writes: bool
    repeats: bool

    @property
    def may_be_refused(self) -> bool:
        """A form is usually refused with the status 200 or a redirect, and then changes nothing."""
        is_read = self.title.partition(" ")[0] in READS
        return 400 <= self.status < 500 or not (is_read or self.writes or self.status >= 500)


class Survey(msgspec.Struct, frozen=True):
    """What the search needs to know of a recording. `bookkeeping` has the tables that even a refused request
    writes, and `falling` the numbers that the journey has lowered without reaching 0."""

    requests: list[RequestSummary]
    pause_s: float
    has_workers: bool
    bookkeeping: list[str]
    falling: list[str]


class Recorder:
    """The journey sends its requests to `proxy.node`."""

    def __init__(self, stage: Stage, has_workers: bool) -> None:
        self.stops: list[Stop] = []
        self.proxy = Proxy(stage.node, self._forward)
        self._stage = stage
        self._has_workers = has_workers
        self._watch_s = WATCH_S[has_workers, stage.node.is_simulated]
        self._is_setting_up = False

    def wait_for_workers(self) -> None:
        """Nothing shows when a worker is ready, and a job that waits for it becomes part of the contents."""
        if self._has_workers:
            self._stage.sleep(self._watch_s)

    @contextmanager
    def setting_up(self) -> Iterator[None]:
        """The requests within the block are not recorded."""
        self._is_setting_up = True
        try:
            yield
        finally:
            self._is_setting_up = False

    def _forward(self, request: Request) -> Response:
        """Waits only briefly for the jobs of earlier requests, because the client has a timeout."""
        if self._is_setting_up:
            return self._stage.transport.send(request)
        if len(self.stops) >= REQUESTS_MAX:
            raise ValueError(
                f"a journey can have {REQUESTS_MAX} requests; split it, or send the first ones "
                "within `with set_up:`"
            )
        self._stage.watch(min(self._watch_s, LOOKS_S[2]), until_still=True)
        before = self._stage.read()
        response = self._stage.transport.send(request)
        tables = frozenset(it.table for it in self._stage.changes(before))
        self.stops.append(Stop(request, response.status, before, tables))
        return response

    def finish(self) -> Survey:
        """Sends each request once more by itself, to learn what it changes, and how long its jobs take.
        Raises the first error that the proxy has met."""
        self.proxy.close()
        for error in self.proxy.errors:
            raise error
        stage, requests, refused, all_changes = self._stage, [], set[str](), list[Change]()
        stage.watch(self._watch_s)
        end, latest_s, watched = stage.read(), 0.0, set[str]()
        for request, status, before, _ in self.stops:
            play, _ = stage.play(before, [request])
            if request.shape not in watched or stage.node.is_simulated:
                watched.add(request.shape)
                latest_s = max(latest_s, stage.watch(self._watch_s))
            else:
                stage.watch(latest_s)
            changed = stage.changes(before)
            all_changes += changed
            if changed and 400 <= status < 500:
                refused |= {it.table for it in changed} - self._written_anyway(before)
            requests.append((request.title, status, changed, play.statuses[0] == status))
        for request, _, before, _ in self.stops[:1]:
            play, _ = stage.play(before, [request._replace(method="GET", target=NO_PAGE, body=b"")])
            if play.changes and 400 <= play.statuses[0] < 500:
                refused |= {it.table for it in play.changes} - self._written_anyway(before)
        stage.restore(end)
        stage.pause_s = 2 * max(latest_s, LOOKS_S[0])  # a job may have been over before the first look
        summaries = [
            RequestSummary(title, status, any(it.table not in refused for it in changed), repeats)
            for title, status, changed, repeats in requests
        ]
        return Survey(summaries, stage.pause_s, self._has_workers, sorted(refused), _falling(all_changes))

    def _written_anyway(self, contents: Contents) -> set[str]:
        """The tables that workers change without any request, because these contents have a job that was
        still waiting. They are no bookkeeping of the request that happened to come next."""
        if not self._has_workers:
            return set()
        self._stage.restore(contents)
        self._stage.sleep(self._watch_s)
        return {it.table for it in self._stage.changes(contents)}


def _falling(changes: Sequence[Change]) -> list[str]:
    """A stock or a balance that never runs out hides what the application does at its limit."""
    lowest: dict[str, float] = {}
    for change in changes:
        for column, value in change.values.items() if change.kind == "changed" else ():
            numbers = [
                float(it) for it in (value, change.before[column]) if re.fullmatch(r"-?\d+(\.\d+)?", it)
            ]
            if len(numbers) == 2 and numbers[0] < numbers[1] and not column.endswith("id"):
                name = f"{change.table}.{column}"
                lowest[name] = min(lowest.get(name, numbers[0]), numbers[0])
    return [f"{name} only fell to {value:g}" for name, value in lowest.items() if value > 0]
