"""Records a journey: each request, with the contents of the databases before it.

A request can then be sent again at any time, because its ids, tokens and cookies fit those contents.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from stormcellar.harness.journey.messages import Request, Response
from stormcellar.harness.journey.stage import FIRST_LOOK_S, Contents, Stage

REQUESTS_MAX: Final = 100
BRIEF_S: Final = 0.3
BRIEF_WAITS: Final = 4


class Stop(NamedTuple):
    """A request of the journey, with its status, the contents before it, and the tables that it had changed
    when it was answered."""

    request: Request
    status: int
    before: Contents
    tables: frozenset[str] = frozenset()


class Recorder:
    """A proxy gives each request of the journey to `forward`."""

    def __init__(self, stage: Stage) -> None:
        self.stops: list[Stop] = []
        self._stage = stage
        self._is_setting_up = False

    @contextmanager
    def setting_up(self) -> Iterator[None]:
        """The requests within the block are not recorded."""
        self._is_setting_up = True
        try:
            yield
        finally:
            self._is_setting_up = False

    def forward(self, request: Request) -> Response:
        """Waits only briefly for the jobs of earlier requests, because the client has a timeout."""
        stage = self._stage
        if self._is_setting_up:
            return stage.transport.send(request)
        if len(self.stops) >= REQUESTS_MAX:
            raise ValueError(
                f"a journey can have {REQUESTS_MAX} requests; split it, or send the first ones "
                "within `with set_up:`"
            )
        stage.settle(BRIEF_S if stage.workers or stage.is_simulated else FIRST_LOOK_S, BRIEF_WAITS)
        before = stage.read()
        with stage.jobs_deferred():
            response = stage.transport.send(request)
        tables = frozenset(change.table for change in stage.changes(before))
        stage.run_jobs()
        self.stops.append(Stop(request, response.status, before, tables))
        return response
