"""Judges the quiet phase (`harness/core/runner/quiet_phase.py`): says what does not work any more, since
when, after which fault, and where the nodes are waiting."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.notes import ServedBefore, first_of
from stormcellar.checkers.op_errors import is_held_back
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.log_file import BLOCK_BYTES, lines_of
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.backlog import DRAIN_MAX_NS, largest_backlog
from stormcellar.harness.core.runner.followers import is_for_cluster, is_of_follower
from stormcellar.harness.core.runner.node_logs import logs_of, name_of_log
from stormcellar.harness.core.runner.processors import Shortage, caused_by_others, describe_shortages, united
from stormcellar.harness.core.runner.quiet_phase import (
    ANY,
    CLUSTER,
    RESPONSE,
    Owed,
    has_own_clients,
    owed_after,
    owed_by,
    served_by,
    settled_by,
    tried_by,
)
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.core.runner.stalls import Stall
from stormcellar.harness.one_run.analysis.node_errors import fault_in_words, node_of
from stormcellar.harness.statements.call_stacks.sitecustomize import PREFIX
from stormcellar.source_paths import short_path

SHOWN_MAX: Final = 3
FRAMES_MAX: Final = 4
SHORT_SHARE: Final = 0.25
"""A shortage of processor time for this share of the quiet phase makes its result unknown."""
_NOT_THE_USERS: Final = re.compile(
    r"^<frozen|/lib/python[\d.]+/(?!site-packages|dist-packages)|/stormcellar/harness/"
)


class Stuck(NamedTuple):
    """`since_s` is the time of the last success, or None if there was none. `after` names the fault that
    began before the first failure. `error` is the most frequent of the later errors."""

    f: str
    node: str
    since_s: float | None
    after: str
    attempts: int
    error: str

    def __str__(self) -> str:
        since = (
            "has not succeeded in this run"
            if self.since_s is None
            else f"has not succeeded since {self.since_s:.1f} s"
        )
        what = f"{self.node} has served nothing" if self.f == ANY else f"{self.f} at {self.node} {since}"
        if self.f == RESPONSE:
            what = f"{self.node} no longer responds"
        if self.node == CLUSTER:
            what = f"{self.f} {since} at any node"
        return f"{what}{self.after and f', after {self.after}'} ({self.error})"


def with_quiet_phase(
    recovery: Verdict,
    plan: Plan,
    workload: Workload,
    requested: Sequence[RequestedFault],
    recorded: RecordedRun,
    entries: Sequence[FaultEntry],
) -> Verdict:
    """Adds the result of the quiet phase to the verdict of `Recovery`."""
    quiet = recorded.quiet
    if not quiet or recovery.status is not Status.VALID:
        return recovery
    if (broken := workload.broken_after(recorded.history, quiet)) is not None:
        when, told = "in the final quiet phase", dict(broken.details)
        if "claim" in told:
            told["claim"] = f"{when}, {told['claim']}"
        return replace(broken, checker=recovery.checker, summary=f"{when}, {broken.summary}", details=told)
    is_served = served_by(plan, workload)
    of_cluster, before = is_for_cluster(plan), first_of(ServedBefore, recorded.typed_notes)
    owed = owed_after(recorded.history, is_served, requested, of_cluster, before.served if before else ())
    settled: dict[Owed, int] = {}
    for op in quiet:
        settled |= dict.fromkeys(settled_by(op, owed - settled.keys(), is_served, of_cluster), op.time)
    start_ns, limit_s = quiet[0].time, plan.recovery_limit_s
    late = [op for op in quiet if op.type == "invoke" and op.time - start_ns >= round(limit_s * 1e9)]
    if recorded.was_cut_short:  # they may still have been under way
        late = []
    asked = {op.node for op in quiet if op.node}
    failing = sorted(tried_by({(op.f, op.node or "") for op in late}, owed, asked) - settled.keys())
    untried = sorted(owed - settled.keys() - tried_by({(op.f, op.node or "") for op in quiet}, owed, asked))
    undecided = sorted(owed - settled.keys() - {*failing, *untried})
    events = [*recorded.history, *quiet]
    served = list(filter(is_served, events))
    stuck = [_stuck(pair, events, served, entries) for pair in _without_implied(failing or undecided)]
    untried = _without_implied(untried)
    stuck.sort(key=lambda each: each.since_s or 0)
    details = recovery.details | {"stuck": [each._asdict() for each in stuck], "not_tried": untried}
    if not stuck:
        within_s = (max(settled.values(), default=start_ns) - start_ns) / 1e9
        worked = f"in the final quiet phase, each kind of operation sent worked within {within_s:.2f} s"
        if is_for_cluster(plan):
            worked += " at one node or more"
        if untried:
            kinds = ", ".join(f"{f} at {node}" for f, node in untried[:SHOWN_MAX])
            more = f" and {len(untried) - SHOWN_MAX} more" * (len(untried) > SHOWN_MAX)
            worked += f"; not checked, because the workload did not send them again: {kinds}{more}"
        is_measured = recovery.details.get("worst_s") is not None or recovery.details.get("never")
        summary = f"{recovery.summary}; {worked}" if is_measured else worked
        return replace(recovery, summary=summary, details=details)
    listed = "; ".join(map(str, stuck[:SHOWN_MAX])) + f"; and {len(stuck) - SHOWN_MAX} more" * (
        len(stuck) > SHOWN_MAX
    )
    if not failing:
        summary = f"{listed}; it was not sent again at the end of the quiet phase, so it may have recovered"
        return Verdict(recovery.checker, Status.UNKNOWN, summary, details)
    summary = f"the system did not work again within {limit_s:g} s without faults: {listed}"
    if doubt := _doubt(plan, quiet, entries):
        return Verdict(recovery.checker, Status.UNKNOWN, f"{summary}; but {doubt}", details)
    if (
        of_cluster
        and has_own_clients(plan)
        and workload.may_be_refused
        and _are_refused(failing, late, quiet)
    ):
        summary += (
            "; but the workload may be refused by a working system, unless it sets may_be_refused=False"
        )
        return Verdict(recovery.checker, Status.UNKNOWN, summary, details)
    backlog = largest_backlog(recorded.history, is_served) if has_own_clients(plan) else None
    if backlog and backlog.drain_ns > DRAIN_MAX_NS:
        summary += (
            f"; but {backlog.node} is overloaded: it needs about {backlog.work_ns / 1e9:.0f} s for the "
            f"{backlog.requests:,} requests that timed out, so lower the rate or the concurrency"
        )
        return Verdict(recovery.checker, Status.UNKNOWN, summary, details, explains_others=True)
    if load := other_load(recorded.shortages, recorded.stalls, start_ns / 1e9, limit_s):
        summary += f"; but {load}, so close other programs, or raise --recovery-limit"
        return Verdict(recovery.checker, Status.UNKNOWN, summary, details, explains_others=True)
    if has_own_clients(plan) and not of_cluster and _are_followers(failing, quiet):
        summary += "; another node serves, so if followers may refuse, set every_node_serves=False"
    return Verdict(recovery.checker, Status.INVALID, summary, details, kinds=("stuck",))


def other_load(shortages: Sequence[Shortage], stalls: Sequence[Stall], start_s: float, limit_s: float) -> str:
    """Describes the load that may have kept the system from serving within `limit_s` from `start_s` on. It is
    empty if there was none, or if the nodes have caused it themselves."""
    short = caused_by_others([each for each in shortages if each.end_s > start_s])
    lost = united([*short, *(each for each in stalls if each.end_s > start_s)])
    if sum(end_s - begin_s for begin_s, end_s in lost) < SHORT_SHARE * limit_s:
        return ""
    return describe_shortages(short) or "the harness stalled"


def _without_implied(pairs: Sequence[Owed]) -> list[Owed]:
    """Leaves out what another item already says, such as a write at n1 if no node writes."""
    named = {node for f, node in pairs if f != RESPONSE}
    pairs = [(f, node) for f, node in pairs if f != RESPONSE or node not in named]
    return [(f, node) for f, node in pairs if node == CLUSTER or (f, CLUSTER) not in pairs]


def _are_followers(failing: Sequence[Owed], quiet: Sequence[Op]) -> bool:
    """Whether each of these was refused as by a follower, while it succeeded at another node."""
    refused = {(op.f, op.node) for op in quiet if is_of_follower(op)}
    working = {op.f for op in quiet if op.type == "ok"}
    return all((f, node) in refused and f in working for f, node in failing)


def _are_refused(failing: Sequence[Owed], late: Sequence[Op], quiet: Sequence[Op]) -> bool:
    """Whether every node has responded to each of these in the end. "Sold out" then looks like "no
    leader"."""
    since = [op for op in quiet if op.type != "invoke" and op.time >= late[0].time and owed_by(op, failing)]
    return all(map(is_of_follower, since))


def _doubt(plan: Plan, quiet: Sequence[Op], entries: Sequence[FaultEntry]) -> str:
    """Why the test itself may have kept the system from serving, if there is such a reason."""
    own = {fault.name for fault in plan.own_faults if fault.undo or fault.controls_nodes}
    if left := [entry for entry in entries if entry.fault in own and entry.healed_s is None]:
        return f"{fault_in_words(left[0])} could not be undone"
    unasked = sorted(set(plan.clients or plan.nodes) - {op.node for op in quiet})
    if is_for_cluster(plan) and unasked:
        return f"no client asked {', '.join(unasked)}, where the leader may be, so raise --concurrency"
    return ""


def _stuck(pair: Owed, events: Sequence[Op], served: Sequence[Op], entries: Sequence[FaultEntry]) -> Stuck:
    since_ns = max([op.time for op in served if owed_by(op, [pair])], default=-1)
    failures = [op for op in events if op.type != "invoke" and op.time > since_ns and owed_by(op, [pair])]
    first_s = failures[0].time / 1e9 if failures else 0.0
    before = [entry for entry in entries if entry.intended_s <= first_s and not entry.skipped]
    # The harness holds calls back while too many hang, which is not the service's error.
    sent = [str(op.error) for op in failures if not is_held_back(op.error)]
    errors = Counter(sent[len(sent) // 2 :])
    return Stuck(
        *pair,
        None if since_ns < 0 else since_ns / 1e9,
        fault_in_words(before[-1], first_s) if before else "",
        len(failures),
        errors.most_common(1)[0][0] if errors else "no answer",
    )


def waiting_places(plan: Plan, run: RunDir) -> Iterator[str]:
    """Yields a sentence for each place in which threads or tasks of a node were waiting at the end. Those
    in the project's own code come first, because a server's idle threads wait within libraries."""
    for log in logs_of(run):
        places, of_project = Counter[tuple[str, str]](), set[str]()
        with suppress(ValueError):
            for line in lines_of(log, 16 * BLOCK_BYTES):  # one line has the stacks of all threads
                if line.startswith(PREFIX.encode()):
                    for kind, stack in json.loads(line.removeprefix(PREFIX.encode())):
                        frames = _without_start(stack)
                        if place := _place(frames):
                            places[kind, place] += 1
                        if any(map(_is_of_project, frames)):
                            of_project.add(place)
        node = node_of(name_of_log(run, log), plan)
        ranked = sorted(places.most_common(), key=lambda counted: counted[0][1] not in of_project)
        for (kind, place), count in ranked[:SHOWN_MAX]:
            yield f"{node}: {count} {kind}{' is' if count == 1 else 's are'} waiting in {place}"


def _without_start(frames: list[list[Any]]) -> list[list[Any]]:
    """The simulator starts each process with `python -c`, whose line would pass for the user's code."""
    is_ours = len(frames) > 1 and frames[-2][0].endswith("/simulator/inside/start.py")
    return frames[:-1] if is_ours else frames


def _place(frames: list[list[Any]]) -> str:
    """The innermost frames outside of the standard library, and those of the project that have led there.
    It is empty if there are none."""
    outside = [frame for frame in frames if not _NOT_THE_USERS.search(frame[0])]
    shown = [*outside[:FRAMES_MAX], *filter(_is_of_project, outside[FRAMES_MAX:])][: 2 * FRAMES_MAX]
    return ", called from ".join(f"{function} ({short_path(file)}:{line})" for file, line, function in shown)


def _is_of_project(frame: list[Any]) -> bool:
    return not (_NOT_THE_USERS.search(frame[0]) or "-packages/" in frame[0] or "/bin/" in frame[0])
