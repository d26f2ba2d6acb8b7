"""The reasons to only list a finding instead of failing the command for it.

Each of the `DOUBTS` is a function that takes a `Suspicion`, and returns a `Doubt` if production may prevent
the finding, or if the finding may do no harm. None of them knows of the others, and none looks at what
anything is called. The finding carries all of their results, and the output prints them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from stormcellar.checkers.serial.changes import bare_name
from stormcellar.checkers.serial.findings import SerialAnomaly, Surplus, WrongValue
from stormcellar.harness.overlaps.diagnosis.causes import StaleRead, stale_reads
from stormcellar.harness.overlaps.diagnosis.scene import Scene
from stormcellar.harness.races.diagnosis.responses import OtherExplanations
from stormcellar.harness.races.frameworks import known
from stormcellar.harness.races.frameworks.mock_calls import MockCall, counted_in, described
from stormcellar.harness.races.model.operations import ModelTable, Operation
from stormcellar.harness.races.model.results import Doubt
from stormcellar.harness.races.setups.played import PlayedTry
from stormcellar.harness.races.setups.side_effects import CALLS
from stormcellar.harness.races.setups.undone import holds_no_lock, undone_columns
from stormcellar.harness.statements.accesses import Access
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.helpers import stack_of
from stormcellar.harness.statements.step import Step
from stormcellar.old_names import keep_attributes
from stormcellar.source_paths import short_path

keep_attributes(__name__)


ON_NEW_ROW: Final = "each of its callers has just created this row, so no two calls share it"
UNDER_ADMINS_LOCK: Final = "called by the admin, whose transaction has locked the edited row by saving it"
DRY_RUN: Final = (
    "this call does not commit, although its function can, so it may be a dry run that its caller rolls back"
)


class Suspicion(NamedTuple):
    """A finding of the judge about a try, in which the request at the position `blamed` has acted on a
    `stale` read with its `write`, if we know these. The `columns` are wrong. The last two are those of
    `Judged`."""

    anomaly: SerialAnomaly
    played: PlayedTry
    blamed: int = 0
    stale: StaleRead | None = None
    write: Step | None = None
    columns: Sequence[str] = ()
    wrong_values: Sequence[WrongValue] = ()
    surpluses: Sequence[Surplus] = ()

    @property
    def surplus(self) -> Surplus | None:
        """The effect that has occurred too often, if that is the finding."""
        errors = [error for error, _ in self.anomaly.errors]
        return next((each for each in self.surpluses if each.error in errors), None)

    def calls(self, at: int) -> list[MockCall]:
        """The calls of mocks that the request at this position has made."""
        ended = self.played.executions[at].ended
        return [described(effect) for effect in ended.effects] if ended else []

    def surplus_calls(self) -> list[MockCall]:
        """The calls that the finding counts."""
        name = self.surplus.name if self.surplus else None
        return [call for at in self.positions for call in self.calls(at) if call.name == name]

    def callers(self) -> list[int]:
        """The positions of the requests that have made the `surplus_calls`."""
        counted = self.surplus_calls()
        return [at for at in self.positions if any(call in counted for call in self.calls(at))]

    def has_lost(self, at: int) -> bool:
        """Whether the request at this position was refused, or has committed nothing."""
        facts = self.played.facts
        return facts.got.replies[at].has_failed or facts.spans[at].committed == ()

    @property
    def positions(self) -> range:
        return range(len(self.played.executions))


def doubts_about(suspicion: Suspicion) -> tuple[Doubt, ...]:
    """All reasons to only list a race."""
    return tuple(filter(None, (doubt(suspicion) for doubt in DOUBTS)))


# The callers of a function -------------------------------------------------------------------------------


def caller_may_lock(suspicion: Suspicion) -> Doubt | None:
    """A helper may rely on the lock of its callers. But no lock of theirs keeps a request without any lock
    from undoing the helper's change."""
    helpers = [solo.operation for solo in suspicion.played.requests if solo.operation.is_helper]
    if not helpers or _undoes_without_lock(suspicion):
        return None
    return Doubt(
        "helper", helpers[0].callers, "test each caller, so that the search sees which lock it takes"
    )


def may_be_dry_run(suspicion: Suspicion) -> Doubt | None:
    """The search has committed what the real caller may roll back."""
    if not any(solo.may_be_dry_run for solo in suspicion.played.requests):
        return None
    return Doubt("helper", DRY_RUN, "if its caller commits, let the test commit, too")


def row_is_new(suspicion: Suspicion) -> Doubt | None:
    """The calls have only raced for a row that their callers always create first."""
    played = suspicion.played
    models = frozenset.intersection(*(solo.operation.new_tables for solo in played.requests))
    if not any(only_race_for_one_row(played.steps, model) for model in models):
        return None
    return Doubt("helper", ON_NEW_ROW, "test a caller instead, which brings its own row")


def admin_has_locked(suspicion: Suspicion) -> Doubt | None:
    """A direct call lacks the lock that Django's admin holds once it has saved a row."""
    operations = [solo.operation for solo in suspicion.played.requests]
    if not (suspicion.stale and is_under_admins_lock(suspicion.stale, operations)):
        return None
    return Doubt("helper", UNDER_ADMINS_LOCK, "let a test send the admin's form")


# Mocks ---------------------------------------------------------------------------------------------------


def lock_is_mocked(suspicion: Suspicion) -> Doubt | None:
    """Both requests have asked for what may be a lock, and the tests have replaced it with something that
    keeps nobody out."""
    steps = (
        [suspicion.stale.read.step]
        if suspicion.stale
        else suspicion.played.executions[suspicion.blamed].steps
    )
    locks = [[call for call in suspicion.calls(at) if call.may_be_lock] for at in suspicion.positions]
    held = [lock for lock in locks[suspicion.blamed] if any(_is_within(step, lock) for step in steps)]
    if not (held and all(locks)):
        return None
    what = "a lock" if held[0].purpose == "lock" else "what may be a lock"
    reason = f"both take {what} at {_place(held[0])}, which the tests have mocked or turned off"
    return Doubt(
        "unsure", reason, "let the tests use a lock that works, such as one in LocMemCache or fakeredis"
    )


def conflict_is_staged(suspicion: Suspicion) -> Doubt | None:
    """A fake writes in the middle of a request, where it may play somebody else. That explains nothing about
    other tables."""
    wrong = set(map(bare_name, suspicion.anomaly.tables))
    for solo in suspicion.played.requests:
        for table, place in solo.operation.staged_writes:
            if not wrong or bare_name(table) in wrong:
                reason = f"the test's own code changes {table} at {place}, where it may stage a conflict"
                return Doubt("unsure", reason, "add a test that gets there without this fake")
    return None


def mock_may_only_read(suspicion: Suspicion) -> Doubt | None:
    """A call whose result is used may be a question, such as for a rate of exchange. It is none if its test
    insists on the number of calls, and each request has gone on to commit its work."""
    calls = suspicion.surplus_calls()
    if not calls or not all(call.purpose == "unknown" and call.uses_result for call in calls):
        return None
    ends = [execution.ended for execution in suspicion.played.executions if execution.ended]
    counted = {name for end in ends for name in counted_in(end.test_file)}
    if calls[0].name.rpartition(".")[2] in counted and not any(map(suspicion.has_lost, suspicion.callers())):
        return None
    reason = f"its result is used at {_place(calls[0])}, so it may only read"
    return Doubt(
        "unsure", reason, f"if it acts, let its test assert that it is called once; {_otherwise(calls[0])}"
    )


def mock_may_be_metric(suspicion: Suspicion) -> Doubt | None:
    """A call may only report something if it has the form of a report, or if the loser makes it with a
    label."""
    calls = suspicion.surplus_calls()
    has_loser = any(map(suspicion.has_lost, suspicion.callers()))
    if not calls or not all(
        call.purpose == "unknown" and (call.is_report or (has_loser and call.has_label)) for call in calls
    ):
        return None
    reason = f"it gets a fixed text at {_place(calls[0])}, so it may be a metric or a line of a log"
    return Doubt("unsure", reason, f"if it acts, fix the race; {_otherwise(calls[0])}")


def call_handles_conflict(suspicion: Suspicion) -> Doubt | None:
    """A call that only the loser of an overlap makes, and no serial order, is its way of cleaning up."""
    calls, surplus = suspicion.surplus_calls(), suspicion.surplus
    if not calls or surplus is None or surplus.usual or not all(map(suspicion.has_lost, suspicion.callers())):
        return None
    reason = "only the request that has lost calls it, so it may undo that request's own effect"
    return Doubt("unsure", reason, f"if it does harm, fix the race; {_otherwise(calls[0])}")


def loser_may_have_undone(suspicion: Suspicion) -> Doubt | None:
    """The loser has followed its surplus call with one that no serial order makes."""
    unusual = {each.name for each in suspicion.surpluses if not (each.usual or each.is_lesser)}
    counted = suspicion.surplus_calls()
    for at in filter(suspicion.has_lost, suspicion.callers()):
        calls = suspicion.calls(at)
        for later in calls[max(number for number, call in enumerate(calls) if call in counted) + 1 :]:
            if later.name in unusual and not later.has_label:
                reason = f"the request that has lost then calls {later.name}, which may undo it"
                return Doubt("unsure", reason, f"if it does not, fix the race; {_otherwise(counted[0])}")
    return None


def signal_may_precede_decision(suspicion: Suspicion) -> Doubt | None:
    """A signal that the loser has sent, too, may only announce an attempt."""
    calls = suspicion.surplus_calls()
    if not (
        calls and all(call.is_signal for call in calls) and any(map(suspicion.has_lost, suspicion.callers()))
    ):
        return None
    reason = "the request that has lost sends this signal, too, so it may only announce an attempt"
    return Doubt("unsure", reason, "connect its real receivers in the test, whose work is then compared")


# Responses -----------------------------------------------------------------------------------------------


def order_is_open(suspicion: Suspicion) -> Doubt | None:
    """A query may return another row even without an overlap."""
    reasons = [each.open_order(value) for each, value in _wrong_values(suspicion)]
    if not any(reasons) or not _is_explained(suspicion):
        return None
    return Doubt("unsure", next(filter(None, reasons)), "end that query's ORDER BY with a unique column")


def row_has_second_session(suspicion: Suspicion) -> Doubt | None:
    """The response shows an instance that the tests have loaded in a session of their own."""
    reasons = [each.second_session(value) for each, value in _wrong_values(suspicion)]
    if not any(reasons) or not _is_explained(suspicion):
        return None
    return Doubt("unsure", next(filter(None, reasons)), "let the tests load that row in the view's session")


DOUBTS: Final[Sequence[Callable[[Suspicion], Doubt | None]]] = (
    may_be_dry_run,
    admin_has_locked,
    row_is_new,
    caller_may_lock,
    lock_is_mocked,
    conflict_is_staged,
    mock_may_only_read,
    mock_may_be_metric,
    call_handles_conflict,
    loser_may_have_undone,
    signal_may_precede_decision,
    order_is_open,
    row_has_second_session,
)


def _undoes_without_lock(suspicion: Suspicion) -> bool:
    """Whether all that is wrong are the columns that a request without any lock has written back."""
    played, at, write = suspicion.played, suspicion.blamed, suspicion.write
    if not (write and played.requests[at].operation.shows_no_lock):
        return False
    own, other = played.requests[at], played.requests[1 - at]
    undone = undone_columns(footprint(write).accesses, own.changes, other.changes, shares_rows=True)
    is_undone = all(tuple(column.rsplit(".", 1)) in undone for column in suspicion.columns)
    return is_undone and holds_no_lock(played.executions[at].steps, write)


def _is_within(step: Step, lock: MockCall) -> bool:
    """Whether a step lies in the block of a lock. One that is taken without a block may be held anywhere."""
    return not lock.block or any(
        line.file == lock.file and line.line in lock.block for line in stack_of(step)
    )


def _place(call: MockCall) -> str:
    return f"{short_path(call.file)}:{call.line}"


def _otherwise(call: MockCall) -> str:
    return f"otherwise pass --races-ignore {CALLS}.{call.name}"


def _wrong_values(suspicion: Suspicion) -> Iterator[tuple[OtherExplanations, WrongValue]]:
    """Each wrong value of a response, with the statements that may explain it."""
    played = suspicion.played
    for value in suspicion.wrong_values if suspicion.anomaly.family == "response" else ():
        own, alone = played.executions[value.number], played.requests[value.number].execution
        changes, body = played.facts.got.changes, own.replay.request.body
        yield OtherExplanations(own.steps, changes, alone.steps, alone.of_tests, body), value


def _is_explained(suspicion: Suspicion) -> bool:
    """Whether none of the wrong values needs a race."""
    return all(explanations.of(value) for explanations, value in _wrong_values(suspicion))


def is_under_admins_lock(stale: StaleRead, operations: Sequence[Operation]) -> bool:
    """Whether a direct call has only raced for lack of the lock that Django's admin holds after it has saved
    a row. The admin reads that row earlier, so the read of an argument remains stale in production. Such a
    read has the first line of the call's function."""

    def is_after_save(step: Step) -> bool:
        operation, names = operations[step.operation or 0], set(known.AFTER_ADMINS_SAVE)
        if operation.function and operation.follows_admins_save:
            names.add(operation.function[2])
        return any(line.function in names and line != operation.function for line in stack_of(step))

    lacks_lock = any(operation.follows_admins_save for operation in operations)
    return lacks_lock and is_after_save(stale.read.step) and is_after_save(stale.change.step)


def only_race_for_one_row(steps: Sequence[Step], model: ModelTable) -> bool:
    """Whether the steps name a single row of the `model`, and all stale reads are of that row or of rows that
    refer to it. A race for anything else, such as a stock, would also occur with two rows."""
    scene = Scene(steps, ())
    keys = {
        (table.lower(), column.lower()) for table, column in ((model.table, model.key), *model.references)
    }

    def ids_in(access: Access) -> set[str]:
        table = bare_name(access.name).lower()
        return {id for column, ids in access.rows.items() if (table, column.lower()) in keys for id in ids}

    ids = {id for touch in scene.touches for id in ids_in(touch.access)}
    reads = [stale.read.access for stale in stale_reads(scene)]
    return len(ids) == 1 and bool(reads) and all(map(ids_in, reads))
