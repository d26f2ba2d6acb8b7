"""Plays several short runs, the rounds, on one start of a real cluster.

Each round has keys of its own, so its history is checked alone. But damage can outlive its round. So the
rounds end at the first failure or doubt, which remembers those before it, and otherwise the keys of every
round are read once more at the end.
"""

from __future__ import annotations

import shutil
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.recovery import Recovery
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.situation import CONTENTION
from stormcellar.harness.core.interfaces.step_failures import WATCH
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.node_data import ask_for_data
from stormcellar.harness.core.records.run_dir import RunDir, read_lines
from stormcellar.harness.core.runner.quiet_phase import Owed, damaged_nodes
from stormcellar.harness.one_run.analysis.acceptance import accepted_texts
from stormcellar.harness.one_run.analysis.doubt import Doubt, doubt_about
from stormcellar.harness.one_run.analysis.service_record import ServiceRecord
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.server_case import ServerCase, write_rounds
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tries
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

WATCHING: Final = f"step:{WATCH}"
CLUSTER: Final = "cluster"
"""The folder in the run directory that has the nodes' logs since their start."""


class PlayedRound(NamedTuple):
    """`summary` is None if the harness has raised an exception, and `rounds` repeat it. A second reading
    has no number of its own, and `is_reread`. `steps` counts those that the nodes have taken, and
    `chained_steps` does so for each situation of a chain."""

    plan: Plan
    trial: Trial
    summary: RunSummary | None
    rounds: ServerCase
    seconds: float
    is_reread: bool = False
    steps: Mapping[str, int] = {}
    doubt: Doubt | None = None
    chained_steps: Sequence[Mapping[str, int]] = ()

    @property
    def was_cut_short(self) -> bool:
        return self.summary is not None and self.summary.was_cut_short

    @property
    def ends_run(self) -> bool:
        return self.trial.is_failure or self.doubt is not None or self.was_cut_short


Review = Callable[[PlayedRound], Trial]
"""Returns the trial that decides whether a run continues after this round."""


class Extender(Protocol):
    """Adds rounds while the cluster runs."""

    @property
    def faults(self) -> Sequence[str]:
        """Those that its rounds may have."""

    def next(self, definition: Definition, waiting: Sequence[Plan]) -> Plan | None:
        """A round to play before the `waiting` ones. It gets an unused number."""


class _Past(NamedTuple):
    """The events of a round that has begun at `began_s`, including those of its quiet phase."""

    plan: Plan
    began_s: float
    events: Sequence[Op]


def play_rounds(
    rounds: ServerCase,
    tries: Tries,
    folder: Path,
    must_end: Callable[[], bool] = lambda: False,
    review: Review = lambda played: played.trial,
    extender: Extender | None = None,
) -> Iterator[PlayedRound]:
    """Yields each round while its files are in `folder`. Once it `must_end`, only the last round and the
    second reading follow. The caller closes the `tries`. Raises `PlanError`."""
    if rounds.watches_steps or not rounds.is_plain:
        faults = [fault for plan in rounds.plans for fault in plan.faults]
        faults += extender.faults if extender else ()
        faults = list(dict.fromkeys([*faults, WATCHING] if rounds.watches_steps else faults))
        prepared_for = tuple(dict.fromkeys([*rounds.own_plan.prepared_for, *faults]))
        rounds = replace(
            rounds, plans=tuple([replace(each, prepared_for=prepared_for) for each in rounds.plans])
        )
        tries.keep_servers(
            replace(rounds.plans[0], faults=tuple(faults), situation="", min_operations=0), folder / CLUSTER
        )
    pasts: list[_Past] = []
    record, waiting = ServiceRecord(), deque(rounds.plans)
    unused_numbers = count(1 + max(plan.round for plan in rounds.plans))
    while waiting:
        plan = waiting.popleft()
        is_planned = plan in rounds.plans or bool(plan.faults)
        if pasts and waiting and is_planned and must_end():
            continue
        so_far = ServerCase((*[past.plan for past in pasts], plan))
        played = _play(tries, folder, so_far, review, served_before=record.owed_in(plan))
        events = _events(played, RunDir(folder))
        pasts.append(_Past(plan, tries.began_s, events))
        yield played
        if not _leaves_cluster_whole(played, tries):
            return
        workload, requested = catalog.asked_for(plan, tries.definition)
        earlier = record.add(plan, workload, events)
        if earlier is not None and is_planned and not damaged_nodes(events, requested):
            waiting.appendleft(_without_faults(earlier, next(unused_numbers)))
        elif extender and waiting and not must_end() and (added := extender.next(tries.definition, waiting)):
            waiting.appendleft(replace(added, round=next(unused_numbers), prepared_for=plan.prepared_for))
    plans = tuple([past.plan for past in pasts])
    for position in range(len(pasts) - 1) if rounds.rereads else ():
        if rounds.own == -1 or plans[position] == rounds.own_plan:
            played = _play(
                tries, folder, ServerCase(plans, True, position), review, _until_now(pasts[position:])
            )
            yield played
            if played.ends_run or not tries.is_running:
                return


def _play(
    tries: Tries,
    folder: Path,
    rounds: ServerCase,
    review: Review,
    past: Sequence[Op] = (),
    served_before: tuple[Owed, ...] = (),
) -> PlayedRound:
    began_s, plan, run_dir = time.monotonic(), rounds.own_plan, RunDir(folder)
    for entry in folder.iterdir() if folder.exists() else ():
        if str(entry) == plan.schedule:
            continue
        if not entry.is_dir():
            entry.unlink()
        elif entry.name != CLUSTER:
            shutil.rmtree(entry)
    run_dir.nodes.mkdir(parents=True)
    run_dir.write_plan(plan)
    write_rounds(folder, rounds)
    is_shared = (folder / CLUSTER).is_dir()
    if not is_shared:  # its nodes are gone before its verdict is known
        ask_for_data(folder)
    tried = tries.play_round(plan, run_dir, past, served_before)
    seconds = time.monotonic() - began_s
    summary = tries.last_run
    played = PlayedRound(plan, tried.trial, summary, rounds, seconds, bool(past), tried.node_steps)
    played = played._replace(chained_steps=tried.chained_steps)
    played = played._replace(trial=review(played))
    if summary is None or played.trial.is_failure:
        if is_shared:
            ask_for_data(folder / CLUSTER)
        return played
    quiet = read_lines(run_dir.quiet, Op)
    return played._replace(doubt=doubt_about(summary, quiet, *catalog.asked_for(plan, tries.definition)))


def _without_faults(plan: Plan, number: int) -> Plan:
    return replace(plan, faults=(), unpromised=(), situation=CONTENTION, round=number)


def _leaves_cluster_whole(played: PlayedRound, tries: Tries) -> bool:
    """Another round may only follow if all faults are healed, and if the system works again."""
    summary = played.summary
    if summary is None or played.ends_run or not tries.is_running:
        return False
    if summary.reactions is not None and summary.reactions.missing:
        return False
    recovered = [
        part.status is Status.VALID and not accepted_texts([part])
        for part in summary.verdict.parts
        if part.checker == Recovery.name
    ]
    return all(recovered) and all(entry.healed_s is not None for entry in summary.entries)


def _events(played: PlayedRound, run_dir: RunDir) -> list[Op]:
    """The quiet phase has changed the keys, too. And the final reads are final no longer."""
    history = played.summary.history if played.summary is not None else ()
    return [replace(op, final=False) for op in (*history, *read_lines(run_dir.quiet, Op))]


def _until_now(pasts: Sequence[_Past]) -> list[Op]:
    """The events of the first of these rounds, followed by the faults of the others."""
    first, *later = pasts
    events = list(first.events)
    for past in later:
        shift_ns = round((past.began_s - first.began_s) * 1e9)
        events += [replace(op, time=op.time + shift_ns) for op in past.events if op.process == NEMESIS]
    return [replace(op, index=index) for index, op in enumerate(events)]
