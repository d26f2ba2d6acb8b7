"""The phase of a search of real servers.

The findings of the last search with the same options are tried first. Then come the runs of consecutive
seeds, each with the rounds that `planner.py` chooses. Beside them, the loop's `Examination` decides which
failure to repeat or shrink, and this phase only makes those jobs and records their results. A round
in which the server may have stopped working interrupts all that, because it is repeated alone.
"""

from __future__ import annotations

import shutil
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from secrets import token_hex
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.dumps.check import ALL_EMPTY
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Cause, Status, Verdict
from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.core.plan.plan import Plan, PlanError, replay_command, without_secrets
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.server_watch import PRIMARY
from stormcellar.harness.one_run.analysis.evidence import NAME, AllEvidence, Evidence
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.server_case import ServerCase, as_described_today, read_rounds, write_rounds
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search import examination
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.fuzz.search import RandomRuns
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.search.kept_findings import KeptFindings
from stormcellar.harness.search.phase import Budget, Job
from stormcellar.harness.search.player import Player
from stormcellar.harness.search.shrink.moves import deletions
from stormcellar.harness.servers.executors.cluster.run import (
    Deadline,
    Dropped,
    Ran,
    Shrunk,
    elsewhere,
    play_isolated,
    shrink_isolated,
    unpack,
)
from stormcellar.harness.servers.executors.cluster.triage import Knowledge
from stormcellar.harness.servers.executors.single_node.session import Swept, repeat_isolated, sweep_isolated
from stormcellar.harness.servers.findings.earlier import EarlierFindings
from stormcellar.harness.servers.findings.journal import (
    NEW_RUNS,
    CaseResult,
    Journal,
    Purpose,
    Resumption,
    ServerFinding,
    ShrinkRecord,
)
from stormcellar.harness.servers.reproducer.folder import FindingFolders
from stormcellar.harness.servers.scheduling.admission import Admission
from stormcellar.harness.servers.scheduling.scheduler import TimeScheduler
from stormcellar.harness.servers.strategies.commands.planner import CommandPlanner
from stormcellar.harness.servers.strategies.rounds.planner import ROUNDS_MAX, RoundPlanner
from stormcellar.harness.servers.strategies.sweep.planner import Mode, SweepPlanner
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

STOP_S: Final = 2.0
"""The runs end this long before the time is over, because their nodes still have to be stopped."""
LEADERLESS_MAX: Final = 3
"""The search gives up if the description has named no leader in this many rounds."""
KINDS: Final = ("sweep", "rounds", "commands", "rounds alone")
"""The kinds of new runs, in the order of their first jobs. `rounds` are those of the largest cluster."""
FIRST_ROUNDS: Final = 3
"""For a run behind which another kind waits for its first job."""

Outcome = Ran | Dropped | Shrunk | Swept


class Task(NamedTuple):
    """A run of the `rounds`, or without any the shrinking of the finding with the cause `of_cause`. Its files
    go into `folder`, below the campaign's. Only a random run has a `seed` of its own."""

    purpose: Purpose
    of_cause: str
    rounds: ServerCase | None
    folder: str
    with_past: bool = False
    seed: int | None = None
    kind: str = ""
    """Its share of the time, unless that is named like its purpose."""
    deleted: str = ""
    """The part of its finding that it leaves out."""


class Done(NamedTuple):
    """`files` come from a worker of Dask."""

    task: Task
    result: Outcome
    files: bytes = b""


class ServerSearch(RandomRuns):
    """The main phase, and the `JobExaminer` of its failures. With a `room`, the loop only begins a job while
    that admits one. `dropped` counts the rounds during which the time ran out."""

    keeps_order = False
    space: ServerSpace

    def __init__(
        self,
        campaign: Campaign,
        budget: Budget,
        kept_findings: KeptFindings,
        room: Admission | None = None,
        earlier_rounds: Mapping[str, int] = {},
        sweep: Mode = "auto",
    ) -> None:
        """`earlier_rounds` are those that each situation has had in earlier searches."""
        super().__init__(campaign, budget)
        self.journal = Journal(campaign.path)
        if self.journal.findings or self.journal.inherited or self.journal.doubts.unsettled():
            self.journal.add(Resumption())
        self.planner = RoundPlanner(self.space, self.journal.coverage, earlier_rounds, self.journal.steps)
        self.commands = CommandPlanner(self.space)
        self.sweep = SweepPlanner(self.space, self.journal, sweep, budget.seconds)
        if self.sweep.is_alone:
            self.commands.is_wanted = False
        self.has_rounds = not (self.commands.is_alone or self.sweep.is_alone)
        self._shares = TimeScheduler(KINDS, "rounds", budget.seconds)
        self._command_runs = count(sum(run.purpose == "commands" for run in self.journal.runs))
        self.under_way: list[Task] = []
        self.dropped = 0
        self.open_questions: list[str] = []
        self.earlier = EarlierFindings(kept_findings, self.journal, campaign.definition)
        self._folders = FindingFolders(self.journal, campaign.definition)
        self._admission = room
        self._runs_before = len(self.journal.runs)
        self._doubtful: dict[str, ServerCase | None] = {}
        self._end_s = time.monotonic() + budget.seconds - STOP_S
        done = {run.trial.seed for run in self.journal.runs if run.purpose == "random"}
        self._seeds = (seed for seed in count(campaign.given["seed"]) if seed not in done)
        self._next_seed = next(self._seeds)

    def player(self, start_method: str = "spawn") -> Player:
        """Threads are enough, because each only waits for the process of its run."""
        if self.budget.dask:
            return super().player(start_method)
        return Player(
            Tries(self.campaign.definition), elsewhere=partial(ThreadPoolExecutor, self.budget.jobs)
        )

    @property
    def singles(self) -> dict[str, list[Program]]:
        """As in `RoundPlanner`, if the search has rounds."""
        return self.planner.singles if self.has_rounds else {}

    def admits(self, running: int) -> bool:
        if running and self._next_doubt():
            return False
        return self._admission is None or self._admission.admits(running)

    def runs(self) -> int:
        """The runs of commands and the jobs of the sweep come on top, unless there are no others."""
        if self.sweep.is_alone:
            return self.sweep.jobs()
        return self.finished_runs() + sum(task.purpose == self._counted_purpose for task in self.under_way)

    def finished_runs(self) -> int:
        if self.sweep.is_alone:
            return self.sweep.jobs() - sum(task.purpose == "sweep" for task in self.under_way)
        return sum(run.purpose == self._counted_purpose for run in self.journal.runs)

    @property
    def _counted_purpose(self) -> Purpose:
        return "commands" if self.commands.is_alone else "random"

    def propose_first(self) -> Job[Any] | None:
        """Earlier findings take at most half of the places, so that new seeds are tried at once, too."""
        if (deadline := self._deadline()) is None:
            return None
        busy = [task.of_cause for task in self.under_way if task.purpose == "earlier"]
        if not self.under_way and (doubt := self._next_doubt()):
            folder, rounds = doubt
            task = Task("doubt", folder, rounds, f"{folder}-{token_hex(3)}", with_past=True)
        elif 2 * len(busy) <= len(self.under_way) and (earlier := self.earlier.next(busy)):
            cause, rounds = earlier
            task = Task("earlier", cause, rounds, f"runs/earlier-{token_hex(3)}")
        else:
            return None
        return self._run_job(task, deadline)

    def propose(self) -> Job[Any] | None:
        if self.is_hopeless or self.journal.is_full or self._leaderless_rounds() >= LEADERLESS_MAX:
            return None
        if (deadline := self._deadline()) is None:
            return None
        for kind in self._shares.in_turn():
            if kind == "sweep":
                if job := self._sweep_job(deadline):
                    return job
            elif task := self._commands_task() if kind == "commands" else self._random_task(kind):
                return self._run_job(task, deadline)
        return None

    def observe(self, result: Any) -> None:
        task, outcome, files = result
        self.under_way.remove(next(each for each in self.under_way if each.folder == task.folder))
        unpack(files, self.campaign.path / task.folder)
        names = {} if task.seed is None else self.planner.finish(task.seed)
        if isinstance(outcome, Shrunk):
            self.journal.add(ShrinkRecord(task.of_cause, outcome.size, task.folder if outcome.size else ""))
        elif isinstance(outcome, Swept):
            self.sweep.finish(outcome.record)
        elif isinstance(outcome, Ran):
            self._note_run(task, outcome, names)
        if isinstance(outcome, Ran | Swept):
            for ran, name in outcome.found:
                self._note_run(Task("proof", "", task.rounds, f"runs/{name}"), ran, {})
        self._shares.end(task.folder, self._shown(task, outcome))
        was_cut_short = outcome.was_cut_short if isinstance(outcome, Ran) else isinstance(outcome, Dropped)
        if was_cut_short and task.purpose in NEW_RUNS:
            self.dropped += 1
        if isinstance(outcome, Ran | Dropped) and outcome.open_question:
            self.open_questions.append(outcome.open_question)
        self._folders.update()
        self.earlier.remember()

    def take_back(self) -> None:
        self.under_way.clear()

    def evidence(self) -> AllEvidence:
        """Of each round. Earlier releases kept that of their runs in `runs.jsonl`."""
        found = []
        for run in self.journal.runs:
            found += [each.evidence for each in run.rounds if not each.is_reread]
            if run.purpose == "random" and not run.rounds:
                found.append(self.campaign.results.get(run.trial.seed, run.trial).evidence)
            elif run.purpose in ("doubt", "earlier") and run.is_conclusive:
                found.append(run.trial.evidence)
        named = [spec.name for spec in self.space.usual.fault_specs] if "faults" in self.space.given else []
        if self.sweep.has_struck:
            named = [name for name in named if name != "step"]
        return AllEvidence(found, named)

    def verdict(self) -> Verdict:
        """The verdict of the search, if it has no finding."""
        if doubts := self.journal.doubts.unsettled():
            summary = f"the server may have stopped working in {counted(len(doubts), 'round')}"
            return Verdict(NAME, Status.UNKNOWN, summary)
        if untried := self.earlier.untried():
            summary = f"there was no time to try the earlier finding {untried[0]!r} again; raise --time"
            return Verdict(NAME, Status.UNKNOWN, summary)
        if (of_sweep := self.sweep.verdict()) is not None:
            return of_sweep
        if rounds := self._leaderless_rounds():
            summary = (
                f"in {counted(rounds, 'round')}, the description's method `primaries` has never named a "
                "leader, so no fault could be aimed at one; correct it, or remove it if there are no leaders"
            )
            return Verdict(NAME, Status.VACUOUS, summary)
        played = [each for run in self.journal.runs[self._runs_before :] for each in run.rounds]
        if leak := next((each.leak for each in played if each.leak), ""):
            return Verdict(NAME, Status.VACUOUS, leak)
        of_commands = [each.commands for each in played if each.commands is not None]
        if of_commands and not any(each.with_data for each in of_commands):
            return Verdict(NAME, Status.VACUOUS, ALL_EMPTY)
        if unsorted := sum(run.unsorted for run in self.journal.recent):
            summary = (
                f"there was no time to tell {counted(unsorted, 'failed namespace')} from the accepted bugs"
            )
            return Verdict(NAME, Status.UNKNOWN, summary)
        return self.evidence().verdict("workload" in self.space.given, "round")

    # `JobExaminer` ---------------------------------------------------------------------------------

    def findings(self) -> Iterable[ServerFinding]:
        return self.journal.findings.values()

    def examine(self, name: str, purpose: examination.Purpose, limit_s: float) -> Job[Done]:
        first = self.journal.findings[name].record
        if purpose is examination.Purpose.SHRINK:
            original = self.campaign.path / (self.journal.repeated_in(name) or first).folder
            task = Task("repeat", name, None, f"{first.folder}-smallest")
            return self._job(task, partial(_shrink, original, limit_s))
        rounds = read_rounds(self.campaign.path / first.folder)
        with suppress(PlanError):  # its run will report that
            rounds = as_described_today(rounds, self.campaign.definition)
        with_past = purpose is examination.Purpose.REPEAT_WITH_PAST
        if not with_past:
            rounds = _alone(rounds)
        task = Task("repeat", name, rounds, f"{first.folder}-{token_hex(3)}", with_past)
        if purpose is examination.Purpose.DELETE:
            failure, plans = self.journal.findings[name].suspect, list(rounds.plans)
            part = failure.deletable[0]
            plans[rounds.own] = deletions(rounds.own_plan, failure.round_s)[part]
            task = task._replace(
                purpose="deletion",
                deleted=part,
                rounds=replace(rounds, plans=tuple(plans)),
                folder=f"runs/fewer-{token_hex(3)}",
            )
        return self._run_job(task, Deadline(limit_s - STOP_S))

    def note_examined(self, result: Done) -> str:
        self.observe(result)
        return result.task.of_cause

    # Jobs and their results ------------------------------------------------------------------------

    @property
    def _shortest_run_s(self) -> float:
        """A run needs the time for a start and a short round."""
        return 2 * min([run.timing.start_s for run in self.journal.runs if run.timing.start_s], default=0.5)

    def _deadline(self) -> Deadline | None:
        """None if there is no time for another run. The first one finishes a round in any case."""
        jobs = len(self.under_way) + self.spent.jobs
        is_first = jobs == (0 if self.sweep.is_alone else self.sweep.jobs())
        left_s = self._end_s - time.monotonic()
        return Deadline(left_s, owes_round=is_first) if is_first or left_s >= self._shortest_run_s else None

    def _next_doubt(self) -> tuple[str, ServerCase] | None:
        """The folder and the rounds of a doubtful round, until its repetition has ended."""
        for folder in self.journal.doubts.waiting():
            if folder not in self._doubtful:
                self._doubtful[folder] = None
                with suppress(PlanError):  # its files are gone, so it stays unsettled
                    recorded = read_rounds(self.campaign.path / folder)
                    self._doubtful[folder] = as_described_today(recorded, self.campaign.definition)
            if (rounds := self._doubtful[folder]) is not None:
                return folder, rounds
        return None

    def _leaderless_rounds(self) -> int:
        """The number of this command's rounds in which the system has served, if none of them had a leader
        although some situations need one."""
        moves = [move for programs in self.singles.values() for each in programs for move in each.injections]
        if not any(move.role == PRIMARY for move in moves):
            return 0
        rounds = [each for run in self.journal.runs[self._runs_before :] for each in run.rounds]
        if not all(each.lacks_leader for each in rounds):
            return 0
        return sum(AllEvidence([each.evidence]).has_worked for each in rounds)

    def _shown(self, task: Task, outcome: Outcome) -> list[Hashable]:
        """What may be news to the kind of a job. The sweep knows by itself whether it has new states."""
        if isinstance(outcome, Swept):
            return [task.folder] if self.sweep.has_news else []
        if not isinstance(outcome, Ran):
            return []
        shown: list[Hashable] = [outcome.trial.cause, *[ran.trial.cause for ran, _ in outcome.found]]
        for each in outcome.rounds.values():
            shown += [
                *each.steps,
                *each.program.unarmed.faults,
                *(each.commands.accepted if each.commands else ()),
            ]
        return shown

    def _random_task(self, kind: str) -> Task | None:
        if not self.has_rounds or (kind != "rounds" and len(self.planner.grammars) < 2):
            return None
        waiting = [
            other
            for other, is_wanted in (("commands", self.commands.is_wanted), ("sweep", self.sweep.has_news))
            if is_wanted and not self._shares.has_begun(other)
        ]
        most = FIRST_ROUNDS if waiting and self.budget.runs is None else ROUNDS_MAX
        if (rounds := self.planner.plan(self._next_seed, None if kind == "rounds" else True, most)) is None:
            return None
        seed, self._next_seed = self._next_seed, next(self._seeds)
        return Task("random", "", rounds, f"runs/{seed}", seed=seed, kind=kind)

    def _commands_task(self) -> Task | None:
        if not self.commands.is_wanted:
            return None
        number, seen = next(self._command_runs), defaultdict[int, Counter[str]](Counter)
        for run in self.journal.runs:
            if run.purpose == "commands" and run.rounds:
                seen[run.nodes].update(run.rounds[0].steps)
        steps = {nodes: sorted(name for name in counts if counts[name] > 1) for nodes, counts in seen.items()}
        try:
            return Task("commands", "", self.commands.plan(number, steps), f"runs/commands-{token_hex(3)}")
        except PlanError:  # the report has the reason
            if self.commands.is_alone:
                raise
            return None

    def _sweep_job(self, deadline: Deadline) -> Job[Done] | None:
        if not (order := self.sweep.order(bool(self.journal.runs))):
            return None
        task = Task("sweep", "", ServerCase((order.plan,)), f"runs/sweep-{token_hex(3)}")
        return self._job(task, partial(sweep_isolated, order, deadline))

    def _run_job(self, task: Task, deadline: Deadline) -> Job[Done]:
        assert task.rounds is not None
        if task.rounds.strikes:
            return self._job(task, partial(repeat_isolated, task.rounds, deadline))
        play = partial(play_isolated, task.rounds, deadline)
        if task.seed is not None and (striker := self.planner.striker(task.seed)):
            play = partial(play, striker=striker)
        if any(plan.namespaces for plan in task.rounds.plans):
            defects = tuple([defect for run in self.journal.recent for defect in run.defects])
            play = partial(play, known=Knowledge(defects, task.of_cause, bool(self.journal.findings)))
        return self._job(task, play)

    def _job(self, task: Task, work: Callable[[Any, Path], Outcome]) -> Job[Done]:
        self.under_way.append(task)
        self._shares.begin(task.kind or task.purpose, task.folder)
        play = partial(_play, task, work, self.campaign.path)
        if not self.budget.dask:
            return Job(partial(play, False), self.budget.jobs)
        if (
            task.purpose == "sweep"
            or task.rounds is None
            or task.rounds.own_plan.schedule
            or task.rounds.own_plan.namespaces
        ):
            return Job(partial(play, False))  # they read or leave other folders on this machine
        return Job(partial(play, True), self.budget.jobs, if_fatal=partial(_fatal, task))

    def _note_run(self, task: Task, ran: Ran, names: Mapping[int, str]) -> None:
        """`names` has the situation of each round, as the planner calls it."""
        assert task.rounds is not None
        plan, folder = ran.plan or task.rounds.plans[0], self.campaign.path / task.folder
        trial = replace(ran.trial, seed=plan.seed if task.seed is None else task.seed, marks={})
        rounds = list(ran.rounds.values())
        if task.purpose == "random":
            rounds = [each.named(names.get(number, "")) for number, each in ran.rounds.items()]
        rounds += ran.doubtful_rereads
        is_smaller = bool(task.deleted) and next(iter(trial.causes), "") == task.of_cause
        if ran.was_cut_short and task.purpose not in NEW_RUNS:  # it has not had its chance to fail
            return
        if task.purpose in NEW_RUNS:
            self.campaign.keep(trial, plan)
        is_kept = (
            is_smaller or ran.doubt is not None or self.journal.should_keep(trial, task.of_cause)
        ) and folder.is_dir()
        if not is_kept:
            shutil.rmtree(folder, ignore_errors=True)
        elif plan.schedule:
            _own_schedule(plan, folder)
            trial = replace(trial, replay=replay_command(RunDir(folder).read_plan()))
        self.journal.add(
            CaseResult(
                purpose=task.purpose,
                of_cause=task.of_cause,
                trial=replace(trial, exceptions=(), evidence=Evidence(faults=trial.evidence.faults)),
                workload=plan.workload,
                level=plan.level,
                nodes=len(plan.nodes),
                settings=without_secrets(plan).set,
                timing=ran.timing,
                failed_starts=ran.failed_starts,
                folder=task.folder if is_kept else "",
                with_past=task.with_past,
                past_s=ran.past_s,
                trigger=ran.trigger,
                version=ran.version,
                rounds=tuple(rounds) if is_smaller or task.purpose in NEW_RUNS else (),
                deleted=task.deleted,
                doubt=ran.doubt,
                is_conclusive=ran.is_conclusive,
                defects=ran.defects,
                unsorted=ran.unsorted,
                has_proofs=bool(ran.found),
                is_shrunk=bool(plan.schedule),
                severity=ran.severity,
                script=ran.script,
                strikes=ran.strikes,
            )
        )
        if task.purpose == "earlier":
            self.earlier.settle(task.of_cause, trial)
        elif task.purpose == "repeat" and not task.with_past and task.of_cause in trial.causes:
            original = self.campaign.path / self.journal.findings[task.of_cause].record.folder
            write_rounds(original, read_rounds(original).only([]))


def _alone(rounds: ServerCase) -> ServerCase:
    """A round on its own gets the first keys, with which `harness run` repeats it."""
    alone = rounds.only([])
    if alone.is_plain and not alone.own_plan.schedule:
        return ServerCase((replace(alone.own_plan, round=0),))
    return alone


def _own_schedule(plan: Plan, folder: Path) -> None:
    """Gives a kept run its own copy of its schedule, because the files of kept findings get replaced."""
    if Path(plan.schedule).is_file() and Path(plan.schedule) != folder / SCHEDULE:
        shutil.copyfile(plan.schedule, folder / SCHEDULE)
        RunDir(folder).write_plan(replace(plan, schedule=str(folder / SCHEDULE)))


def _shrink(original: Path, limit_s: float, definition: Any, folder: Path) -> Shrunk:
    return Shrunk(shrink_isolated(original, limit_s, definition, folder))


def _play(
    task: Task, work: Callable[[Any, Path], Outcome], campaign: Path, is_remote: bool, tries: Tries
) -> Done:
    if is_remote:
        return Done(task, *elsewhere(partial(work, tries.definition)))
    return Done(task, work(tries.definition, campaign / task.folder))


def _fatal(task: Task) -> Done:
    assert task.rounds is not None
    plan, cause = task.rounds.plans[0], Cause("workers died")
    summary = "the run was repeated on several of Dask's workers, and each of them died"
    return Done(task, Ran(Trial(plan.seed, FAILED, str(cause), summary, 0, "", replay_command(plan))))
