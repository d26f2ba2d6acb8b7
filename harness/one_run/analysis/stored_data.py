"""Judges what a run has found out about its preloaded keys, its replicas and its busy nodes."""

from __future__ import annotations

from typing import Final

from msgspec.structs import asdict

from stormcellar.checkers.operations import counted, joined
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.stored_data import (
    PATIENCE_S,
    BlockedNode,
    PreloadReport,
    ReplicaReport,
)
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.plan.sizes import MIB
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.one_run.analysis.stuck import other_load
from stormcellar.harness.one_run.assembly.catalog import may_lose_preloaded

PRELOADED: Final = "preloaded"
REPLICAS: Final = "replicas"
EVENT_LOOP: Final = "event-loop"


def verdicts_on_data(plan: Plan, recorded: RecordedRun) -> list[Verdict]:
    reports, verdicts = recorded.stored_data, []
    if plan.preload_keys:
        read = next((report for report in reports if isinstance(report, PreloadReport)), PreloadReport())
        verdicts.append(_of_preloaded(plan, read))
    verdicts += [_of_replicas(report, recorded) for report in reports if isinstance(report, ReplicaReport)]
    verdicts += [_of_blocked(report) for report in reports if isinstance(report, BlockedNode)]
    return verdicts


def _of_preloaded(plan: Plan, report: PreloadReport) -> Verdict:
    def verdict(status: Status, summary: str, *kinds: str) -> Verdict:
        return Verdict(PRELOADED, status, summary, asdict(report), kinds=kinds)

    keys = counted(plan.preload_keys, "preloaded key")
    if report.changed:
        summary = f"{report.changed:,} of {keys} came back changed: {report.examples[0]}"
        return verdict(Status.INVALID, summary, "changed")
    if report.lost and not may_lose_preloaded(plan):
        return verdict(Status.INVALID, f"{report.lost:,} of {keys} got lost: {report.examples[0]}", "lost")
    if unread := plan.preload_keys - report.intact - report.lost:
        reason = f"the last error was {report.error}" if report.error else "the run ended before that"
        return verdict(Status.UNKNOWN, f"{unread:,} of {keys} could not be read back; {reason}")
    if report.lost:
        summary = (
            f"{report.lost:,} of {keys} got lost, which the system allows with this level and these faults"
        )
        return verdict(Status.VALID, summary)
    return verdict(Status.VALID, f"{keys} came back unchanged")


def _of_replicas(report: ReplicaReport, recorded: RecordedRun) -> Verdict:
    def verdict(status: Status, summary: str, *kinds: str) -> Verdict:
        return Verdict(REPLICAS, status, summary, asdict(report), kinds=kinds)

    keys, after = counted(report.keys, "key"), f"after a wait of {report.waited_s:.1f} s"
    if report.silent:
        return verdict(Status.UNKNOWN, f"not compared, because {joined(report.silent)} did not respond")
    if report.unfinished:
        kind = "unfinished change"
        problem = f"a change of the members had not finished {after}: {report.unfinished}"
    elif report.differing:
        kind = "not repaired"
        problem = f"the owners of {report.differing:,} of {keys} still differed {after}: {report.examples[0]}"
    elif report.excused:
        summary = (
            f"the owners agreed on {report.keys - report.excused:,} of {keys}; the others were not judged, "
            "because their repair is switched off, or too few of their replicas are undamaged"
        )
        return verdict(Status.VALID, summary)
    else:
        return verdict(Status.VALID, f"each owner held its share of {keys} {after}")
    if not report.is_stuck:
        return verdict(Status.UNKNOWN, f"the check ended before the store had come to rest, and {problem}")
    if load := _load_while_stuck(report, recorded):
        summary = f"{problem}; but {load}, so close other programs, or raise --recovery-limit"
        return verdict(Status.UNKNOWN, summary)
    return verdict(Status.INVALID, problem, kind)


def _load_while_stuck(report: ReplicaReport, recorded: RecordedRun) -> str:
    end_s = report.began_ns / 1e9 + report.waited_s
    shortages = [shortage for shortage in recorded.shortages if shortage.start_s < end_s]
    stalls = [stall for stall in recorded.stalls if stall.start_s < end_s]
    return other_load(shortages, stalls, end_s - PATIENCE_S, PATIENCE_S)


def _of_blocked(report: BlockedNode) -> Verdict:
    summary = (
        f"{report.node} read {report.read_bytes / MIB:.0f} MiB in one step, and could not respond for "
        f"{report.busy_ms} ms; its peers only wait {report.limit_ms} ms for the response to a probe"
    )
    return Verdict(EVENT_LOOP, Status.INVALID, summary, asdict(report), kinds=("blocked",))
