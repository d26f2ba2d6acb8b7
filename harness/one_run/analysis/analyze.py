"""Analyzes a recorded run into a verdict, a fault ledger and notes, right after the run, or by
`harness analyze`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.accounting import account_for, scope_of
from stormcellar.checkers.availability import Availability
from stormcellar.checkers.compose import check_all
from stormcellar.checkers.history import Op, PairedHistory
from stormcellar.checkers.incidents.measure import Measurement
from stormcellar.checkers.incidents.rows import IncidentRow
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.notes import (
    DataElsewhere,
    Departure,
    FatalSignal,
    NodeCrashed,
    NodeExited,
    PatternTested,
    RefusedToStart,
    Remark,
    WaitExpired,
    first_of,
)
from stormcellar.checkers.operations import counted, joined
from stormcellar.checkers.promises import Promises
from stormcellar.checkers.read_back import ReadBack
from stormcellar.checkers.recovery import Recovery
from stormcellar.checkers.stats import Stats
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces import fault_ledger
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.store_rules import Replicas
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import SIMULATED, Plan
from stormcellar.harness.core.records.drill import read_drill
from stormcellar.harness.core.records.run_dir import RunDir, read_lines
from stormcellar.harness.core.records.servers import ServerSample, read_servers
from stormcellar.harness.core.runner.absences import Absences
from stormcellar.harness.core.runner.followers import is_for_cluster
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.observer import Observer
from stormcellar.harness.core.runner.processors import describe_shortages, united
from stormcellar.harness.core.runner.quiet_phase import has_own_clients, served_by
from stormcellar.harness.core.runner.random_faults import interval_of
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.core.runner.stalls import Stall, describe_stalls
from stormcellar.harness.one_run.analysis import failovers, liveness, reach, success_share, time_limits
from stormcellar.harness.one_run.analysis.acceptance import Itemized, Listed, accepted_in, accepting
from stormcellar.harness.one_run.analysis.client_errors import client_errors, hidden_errors
from stormcellar.harness.one_run.analysis.cut_short import so_far, unfinished_end
from stormcellar.harness.one_run.analysis.drill import (
    beginnings_s,
    drill_result,
    given_up_s,
    judge_faults,
    judge_incidents,
)
from stormcellar.harness.one_run.analysis.expected_availability import should_serve
from stormcellar.harness.one_run.analysis.fault_assertions import fault_assertions
from stormcellar.harness.one_run.analysis.http_errors import http_errors
from stormcellar.harness.one_run.analysis.interim_verdicts import (
    also_at_interims,
    interims_of,
    notes_on_chain,
)
from stormcellar.harness.one_run.analysis.node_crashes import with_refusal
from stormcellar.harness.one_run.analysis.node_lives import Lives, judge_lives
from stormcellar.harness.one_run.analysis.notes import expired_waits, in_words
from stormcellar.harness.one_run.analysis.observations import observed_in
from stormcellar.harness.one_run.analysis.promises import checkers_of
from stormcellar.harness.one_run.analysis.recovery import coordinator, crashes, fault_free_periods
from stormcellar.harness.one_run.analysis.run_signatures import RunSignatures
from stormcellar.harness.one_run.analysis.second_reading import OF_THE_ROUND, is_second_reading
from stormcellar.harness.one_run.analysis.slowness import overload, slow_recovery
from stormcellar.harness.one_run.analysis.stored_data import verdicts_on_data
from stormcellar.harness.one_run.analysis.stuck import waiting_places, with_quiet_phase
from stormcellar.harness.one_run.analysis.succession import Succession
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.analysis.unread_keys import with_unread_keys
from stormcellar.harness.one_run.assembly.catalog import placement_of
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

INSTANT_S: Final = 0.05
"""A healing that is due at once waits a little less than this for the next acknowledged change."""


def analyze(
    plan: Plan,
    workload: Workload,
    requested: Sequence[RequestedFault],
    recorded: RecordedRun,
    run_dir: RunDir,
    notes: Sequence[str] = (),
    observer: Observer | None = None,
    is_round: bool = False,
) -> RunSummary:
    """The workload's checkers judge the history first, then those of availability, recovery, reads after a
    crash, completed operations, and faults. A run that `is_round` of a search need not test each limit."""
    history, servers = PairedHistory(recorded.history), read_servers(run_dir)
    masking = Masking(plan.set, is_database=servers is not None)
    masking.learn(recorded.secrets)
    entries = _ledger(plan, history, requested)
    absences = reactions = None
    samples = servers.samples if servers else read_lines(run_dir.server_samples, ServerSample)
    rows: list[IncidentRow] = []
    drill, measured = read_drill(run_dir), None
    is_reread = is_second_reading(history)
    has_incidents = (
        servers is not None or plan.has_failover or "replicas" in plan.offers or plan.outage_limit_s
    )
    if has_incidents and not is_reread:
        with suppress(TypeError):  # the checkers report a fault whose value is damaged
            observations = observed_in(plan, workload, requested, history, samples)
            if drill is not None:
                observations = observations._replace(
                    beginnings_s=beginnings_s(plan, entries), given_up_s=given_up_s(plan, recorded)
                )
            measured = Measurement(observations)
            rows = measured.rows()
            if plan.faults:
                absences = failovers.replayed(plan, workload, requested, history, samples)
                aim = failovers.AIM_OF_DRILL if drill else failovers.AIM
                is_interrupted = recorded.interrupted_s is not None
                reactions = failovers.reactions_of(plan, absences, measured, rows, aim, is_interrupted)
    of_drill = drill_result(drill, plan, recorded, entries, samples, rows) if drill else None
    checkers = checkers_of(plan, workload)
    of_workload = [checker.name for checker in checkers if checker not in workload.more_checkers]
    sound = {checker.name for checker in checkers if scope_of(checker) is not None}
    account = account_for(checkers, history, workload.keys)
    if account.objection is not None:
        checkers.append(Itemized(account.objection))
    for checker in checkers:
        if isinstance(checker, Linearizable | Promises):  # only real times can be too close to trust
            checker.shows_clearest = plan.cluster not in SIMULATED
    is_replay = bool(plan.schedule) if recorded.is_replay is None else recorded.is_replay
    is_whole_replay = is_replay and recorded.interrupted_s is None
    checkers = with_unread_keys(
        checkers, plan, workload, history, is_whole_replay, interims_of(history, entries)
    )
    if recorded.was_cut_short and not recorded.quiet:
        checkers = [so_far(plan, checker) for checker in checkers]
    elif plan.has_failover and len(plan.nodes) > 1 and (absences or samples):
        seen = absences or Absences(plan, requested, workload.is_read_only)
        checkers.append(Succession(plan, workload, seen, samples))
    if (unfinished := unfinished_end(recorded)) is not None:
        checkers.append(FunctionChecker(unfinished.checker, lambda _: unfinished))
    if plan.repair != "all" and not recorded.was_cut_short:
        checkers.append(FunctionChecker(liveness.NAME, partial(liveness.judge, plan, workload, requested)))
    if plan.availability:
        checkers.append(FunctionChecker(success_share.NAME, partial(success_share.judge, plan.availability)))
    if placement := placement_of(plan):  # of other systems it is not known when they should answer
        judge_availability = partial(_availability, plan, workload, requested, recorded, placement)
        checkers.append(FunctionChecker(Availability.name, judge_availability))
    end_s = max([op.time for op in (*history[-1:], *recorded.quiet[-1:])], default=0) / 1e9
    lives = Lives(
        run_dir, recorded.typed_notes, entries, requested, servers.samples if servers else None, end_s
    )
    of_exits, in_logs = judge_lives(plan, lives, masking)
    if of_exits.violations:
        checkers.append(Listed(of_exits.violations[0], of_exits.violations))
    if in_logs.verdict is not None:
        checkers.append(Listed(in_logs.verdict, in_logs.violations))
    if (of_responses := http_errors(plan, history, in_logs.unexplained)) is not None:
        of_each = [
            http_errors(plan, history, in_logs.unexplained, f) for f in of_responses.details["responses"]
        ]
        checkers.append(Itemized(of_responses, [*filter(None, of_each)]))
    if of_faults := fault_assertions(history):
        checkers.append(Itemized(of_faults[0], of_faults))
    periods = fault_free_periods(entries, requested)
    recovery = Recovery(periods, coordinator(plan), recorded.stayed_down)
    overloaded = slow = ""
    if has_own_clients(plan):
        everything = [*recorded.history, *recorded.quiet]
        overloaded = overload(plan, everything, entries)
        if not overloaded:
            is_served = served_by(plan, workload)
            slow = slow_recovery(everything, is_served, periods, entries, is_for_cluster(plan))
    observed = {"overload": overloaded, "slow recovery": slow}
    remarks = [Remark(subject, text) for subject, text in observed.items() if text]

    def judge_recovery(events: list[Op]) -> Verdict:
        found = with_quiet_phase(recovery.check(events), plan, workload, requested, recorded, entries)
        if reactions is not None and reactions.missing:
            summary = f"{joined(reactions.missing)} had not come back when the run ended; {found.summary}"
            details = {**found.details, "missing": list(reactions.missing)}
            found = replace(found, summary=summary if found.status is Status.VALID else found.summary)
            found = replace(found, details=details)
        found = with_refusal(found, first_of(RefusedToStart, recorded.typed_notes), plan)
        return replace(found, notes=(*found.notes, *remarks))

    checkers += [
        FunctionChecker(recovery.name, judge_recovery),
        *map(Itemized, verdicts_on_data(plan, recorded)),
        ReadBack(
            [*crashes(entries, requested), *of_exits.for_read_back],
            workload.is_read_only,
            workload.reads_everything,
            workload.how_to_read,
            workload.knows_reads,
            bool(plan.schedule),
        ),
        FunctionChecker(Stats.name, partial(_stats, plan, recorded, overloaded, workload, absences)),
        FunctionChecker("faults", lambda _: judge_faults(of_drill, requested, entries)),
    ]
    if measured is not None:
        is_part = is_round or is_replay or bool(plan.prepared_for)
        untested = reactions.untested if reactions else ""
        checkers += _of_limits(plan, measured, rows, recorded, untested, is_part, workload)
    if plan.situation:
        needs_reads = of_drill is None or measured is None or not measured.observed.keeps_writes
        judge_reach = partial(reach.judge, plan, entries, workload.is_read_only, needs_reads=needs_reads)
        checkers.append(FunctionChecker(reach.NAME, partial(judge_incidents, of_drill, judge_reach)))
    unused = _unused_servers(plan, run_dir)
    if elsewhere := first_of(DataElsewhere, recorded.typed_notes):
        blind = Verdict("databases", Status.VACUOUS, in_words(elsewhere), {}, explains_others=True)
        checkers.append(FunctionChecker(blind.checker, lambda _: blind))
    elif unused and plan.cluster not in SIMULATED:
        vacuous = Verdict("databases", Status.VACUOUS, unused, {}, explains_others=True)
        checkers.append(FunctionChecker(vacuous.checker, lambda _: vacuous))
    takes_messages = "quorums" in plan.offers
    advice = "raise Refused" if not takes_messages else "its session answers Failed, or raises NotSent"
    errors = client_errors(history, entries, advice, plan.forbid_errors, in_logs.unexplained or ())
    if errors.violation is not None:
        checkers.append(Itemized(errors.violation, errors.violations))
    if is_reread:
        checkers = [checker for checker in checkers if checker.name not in OF_THE_ROUND]
    signatures = RunSignatures(plan.accept, history, entries, of_exits.violations) if servers else None
    checkers = accepting(plan.accept, checkers, signatures)
    checkers = also_at_interims(plan, checkers, of_workload, history, entries)
    if observer is not None:
        checkers = observer.watched(checkers)
    verdict = check_all(checkers, history, "run")
    verdict = replace(verdict, parts=tuple(map(_with_remarks, verdict.parts)))
    sound |= {each.checker for each in (*of_exits.violations, *in_logs.violations)}
    errors = errors.after(verdict, history, sound)
    if recorded.was_cut_short and not errors.has_wrong_answers:  # the system might still have recovered
        errors = errors._replace(failures=[], notes=[*errors.failures, *errors.notes])
    if workload.bookkeeping:
        outline = {"bookkeeping": list(workload.bookkeeping), "steps_end_ns": workload.steps_end_ns(history)}
        verdict = replace(verdict, details=outline)
    notes = [*_demo_note(plan), *notes_on_chain(plan, workload), *notes]
    told_elsewhere = (
        Departure | FatalSignal | NodeCrashed | NodeExited | PatternTested | RefusedToStart | WaitExpired
    )
    notes += [in_words(note) for note in recorded.typed_notes if not isinstance(note, told_elsewhere)]
    notes += expired_waits(recorded.typed_notes)
    notes += [*[verdict.summary for verdict in of_exits.violations[1:]], *of_exits.notes]
    notes += [*recorded.notes, *errors.notes, *describe_stalls(recorded.stalls)]
    notes += [*accepted_in(verdict), *filter(None, [account.note])]
    notes += [*in_logs.notes, *map(in_words, remarks), *filter(None, [unused])]
    if recorded.failures or any(part.details.get("stuck") for part in verdict.parts):
        notes += waiting_places(plan, run_dir)
    if verdict.status is Status.INVALID:
        notes += hidden_errors(history, entries)
    return RunSummary(
        plan=plan,
        history=history,
        verdict=verdict,
        entries=entries,
        digest=recorded.digest,
        run_dir=run_dir.path,
        interrupted_s=recorded.interrupted_s,
        failures=list(dict.fromkeys([*recorded.failures, *of_exits.failures, *errors.failures])),
        notes=list(dict.fromkeys(notes)),
        stalls=recorded.stalls,
        shortages=recorded.shortages,
        stayed_down=recorded.stayed_down,
        typed_notes=[*recorded.typed_notes, *verdict.all_notes],
        servers=servers,
        masking=masking,
        was_cut_short=recorded.was_cut_short,
        reactions=reactions,
        is_replay=is_replay,
        incidents=rows,
        drill=of_drill,
    )


def _of_limits(
    plan: Plan,
    measured: Measurement,
    rows: Sequence[IncidentRow],
    recorded: RecordedRun,
    untested: str,
    is_part: bool,
    workload: Workload,
) -> list[FunctionChecker]:
    def judge_failovers(history: list[Op]) -> Verdict:
        return time_limits.judge_failovers(plan, measured, recorded, untested, is_part)

    def judge_outages(history: list[Op]) -> Verdict:
        return time_limits.judge_outages(plan, measured, rows, recorded, is_part, workload.clients_wait)

    checkers = [FunctionChecker(time_limits.FAILOVER, judge_failovers)] if plan.failover_limit_s else []
    if plan.outage_limit_s:
        checkers.append(FunctionChecker(time_limits.OUTAGE, judge_outages))
    return checkers


def _ledger(plan: Plan, history: Sequence[Op], requested: Sequence[RequestedFault]) -> list[FaultEntry]:
    """The time limit of a real run may end a random fault at the moment at which it has begun."""
    entries = fault_ledger.ledger(history, requested)
    if plan.cluster in SIMULATED or plan.situation or plan.schedule:
        return entries
    return fault_ledger.without_instant(entries, history, requested, min(INSTANT_S, interval_of(plan) / 8))


def _with_remarks(verdict: Verdict) -> Verdict:
    """Adds the notes in words to the details, where the readers of `results.json` find them."""
    if not verdict.notes:
        return verdict
    return replace(verdict, details={**verdict.details, "remarks": list(map(in_words, verdict.notes))})


@dataclass
class FunctionChecker:
    """A function as a checker. An exception in it does not end the analysis."""

    name: str
    check: Callable[[list[Op]], Verdict]


def _availability(
    plan: Plan,
    workload: Workload,
    requested: Sequence[RequestedFault],
    recorded: RecordedRun,
    placement: Replicas,
    history: list[Op],
) -> Verdict:
    """Unknown if all that was missed may be due to a shortage of processor time."""

    def judge(unjudged: Sequence[Stall]) -> Verdict:
        may_block = "commit=two-phase" in plan.set
        expected = should_serve(
            history, requested, plan.nodes, plan.concurrency, placement, workload, unjudged, may_block
        )
        return Availability(expected).check(history)

    verdict = judge(recorded.stalls)
    if verdict.status is not Status.INVALID or not recorded.shortages:
        return verdict
    if judge(united([*recorded.stalls, *recorded.shortages])).status is Status.INVALID:
        return verdict
    summary = f"{_shortage(plan, recorded)}; {verdict.summary}"
    return replace(verdict, status=Status.UNKNOWN, summary=summary, explains_others=True)


def _unused_servers(plan: Plan, run_dir: RunDir) -> str:
    """A sentence if there are any. A simulated application cannot reach any other server."""
    if not (names := read_lines(run_dir.unused, str)):
        return ""
    unused = f"{' and '.join(names)} never received a query from the application"
    if plan.cluster in SIMULATED:
        return f"{unused}, so faults there tested nothing"
    return (
        f"{unused}, which probably uses another server, such as your own, and may have changed its data; "
        f"check that it gets {{{names[0]}_url}}, and that no settings file or .env overrides that"
        " (the queries to a SQLite() are only seen in Python's sqlite3)"
    )


def _stats(
    plan: Plan,
    recorded: RecordedRun,
    overloaded: str,
    workload: Workload,
    absences: Absences | None,
    history: list[Op],
) -> Verdict:
    """Faults that left no time to recover are the first reason why few operations succeeded, and a long
    shortage of processor time or an overload is the next."""
    verdict = Stats(plan.min_ok).check(history)
    if verdict.status is Status.VACUOUS and plan.has_failover:
        rest = Stats(plan.min_ok).check(failovers.without_outages(history, absences))
        if (
            rest.status is Status.VALID
            and rest.details["operations"].keys() == verdict.details["operations"].keys()
        ):
            summary = f"{rest.summary}, besides those that failed while a leader was awaited, or at the end"
            return replace(rest, summary=summary, details={**verdict.details, "shortages": []})
    has_faults = bool(verdict.details["nemesis"])
    if verdict.status is Status.VACUOUS and workload.compares_contents and has_faults:
        summary = "a fault has interrupted the requests, so the data that they left were judged"
        return replace(verdict, status=Status.VALID, summary=summary, explains_others=False)
    shortage = _shortage(plan, recorded, (recorded.interrupted_s or plan.time_limit_s) / 2) or overloaded
    reasons = list(filter(None, [_haste(plan, absences), shortage]))
    if verdict.status is not Status.VACUOUS or not reasons:
        return verdict
    return replace(verdict, summary="; ".join([*reasons, verdict.summary]))


def _haste(plan: Plan, absences: Absences | None) -> str:
    """Says so if random faults have come before the system had recovered from the earlier ones."""
    if absences is None or not absences.hurried or plan.situation or plan.schedule:
        return ""
    remedy = f"raise --fault-interval ({plan.fault_interval_s:g} s)"
    if plan.awaits_failovers:
        remedy = f"raise --recovery-limit ({plan.recovery_limit_s:g} s), which is how long a fault waits"
    elif plan.has_failover and len(plan.nodes) > 1:
        remedy += ", or leave it out, so that each fault waits"
    came = counted(absences.hurried, "fault")
    return f"the faults left no time to recover, because {came} came before changes worked again: {remedy}"


def _shortage(plan: Plan, recorded: RecordedRun, min_s: float = 0.0) -> str:
    """The longest shortage of processor time and its remedy; empty if it lasted less than `min_s`."""
    shortage = describe_shortages(recorded.shortages, min_s)
    options = [f"--rate ({plan.rate:g})", f"--concurrency ({plan.concurrency})"]
    options += [f"--nodes ({len(plan.nodes)})"] if len(plan.nodes) > 1 else []
    return shortage and f"{shortage}: lower {' or '.join(options)}"


def _demo_note(plan: Plan) -> list[str]:
    name, _, part = plan.demo.partition("/")
    return [f"{part} of harness demo {name}: the demo defines the operations and the faults"] if name else []
