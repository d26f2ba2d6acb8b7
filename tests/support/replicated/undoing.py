"""Undoes one rule of the runner or the judge at a time, to show that the generated systems would notice."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import NamedTuple
from unittest.mock import patch

from stormcellar.checkers.final_reads import FinalReads
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.runner import final_phase, schedule
from stormcellar.harness.core.runner.client_threads import ClientThreads
from stormcellar.harness.core.runner.final_phase import FinalPhase
from stormcellar.harness.core.runner.pacing import Pace
from stormcellar.harness.core.runner.scheduler import Scheduler
from stormcellar.harness.one_run.analysis import analyze
from stormcellar.harness.one_run.analysis.succession import Succession
from stormcellar.nemesis.compose import Nemesis

VALID = Verdict("succession", Status.VALID, "not judged")
BEGIN_PROCESSES = Scheduler._begin_processes


async def _keep_connection(clients: ClientThreads, thread: int) -> None:
    pass


def _add_no_threads(scheduler: Scheduler, concurrency: int, used: object) -> None:
    BEGIN_PROCESSES(scheduler, getattr(scheduler, "concurrency", concurrency), used)


def _returning(owner: object, name: str, result: object) -> Callable[[], AbstractContextManager[object]]:
    return lambda: patch.object(owner, name, lambda *arguments: result)


def _replacing(owner: object, name: str, other: object) -> Callable[[], AbstractContextManager[object]]:
    return lambda: patch.object(owner, name, other)


@contextmanager
def _ignoring_unread_keys() -> Iterator[None]:
    with (
        patch.object(analyze, "with_unread_keys", lambda checkers, *rest: checkers),
        patch.object(analyze, "unfinished_end", lambda recorded: None),
        patch.object(FinalReads, "check", lambda checker, history: VALID),
    ):
        yield


def _after_five_seconds(phase: FinalPhase, since_ns: int) -> int:
    return since_ns + 5_000_000_000


class Undoing(NamedTuple):
    """The verdict of this `seed` is wrong while the rule is `undone`. After a change of the model,
    `python -m tests.judge_campaign --undo RULE` finds another one."""

    undone: Callable[[], AbstractContextManager[object]]
    seed: int


UNDOINGS = {
    "new-clients": Undoing(_replacing(ClientThreads, "reopen", _keep_connection), 4),
    "reader-at-each-node": Undoing(_replacing(Scheduler, "_begin_processes", _add_no_threads), 149),
    "followers-await-successor": Undoing(_returning(FinalPhase, "_is_conclusive", True), 917),
    "reading-again": Undoing(_returning(FinalPhase, "_has_lost_a_server", False), 1000777),
    "late-news": Undoing(_returning(Pace, "news_until_ns", 0), 1864),
    "single-leader": Undoing(_returning(Pace, "leader_until_ns", 0), 36),
    "successor-has-served": Undoing(_returning(Succession, "_gap", ""), 81),
    "deposed-has-not-served": Undoing(_returning(Succession, "_may_serve", False), 21),
    "only-server": Undoing(_returning(Succession, "_judge_without_names", VALID), 24),
    "two-leaders": Undoing(_returning(Succession, "_judge_rivals", VALID), 36),
    "both-leaders-reached": Undoing(_replacing(final_phase, "DIRECT", final_phase.READER), 693),
    "expired-waits": Undoing(_returning(Pace, "note_expiry", None), 36),
    "reads-after-interruption": Undoing(_replacing(FinalPhase, "_stalled_at_ns", _after_five_seconds), 82),
    "unread-keys": Undoing(_ignoring_unread_keys, 631),
    "interim-reads": Undoing(_replacing(schedule, "BETWEEN", ()), 90),
    "quick-restart": Undoing(_returning(Nemesis, "for_quick_restart", ""), 18),
}
