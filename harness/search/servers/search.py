"""The phases of a search of real servers.

The findings of the last search with the same options are tried first. Then come the runs of consecutive
seeds. As soon as a cause is new, its run is repeated and shrunk, beside the other runs, so that a search
which is stopped at any time has complete findings.
"""

from __future__ import annotations

import dataclasses
import shutil
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from secrets import token_hex
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.plan.plan import Plan, PlanError, replay_command, without_secrets
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.evidence import OF_CLOCK, Evidence
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.harness.search.fuzz.search import RandomRuns
from stormcellar.harness.search.ledger import Entry, Ledger
from stormcellar.harness.search.phase import Budget, Job, Phase
from stormcellar.harness.search.player import Player
from stormcellar.harness.search.servers.journal import Finding, Journal, Purpose, RunRecord, ShrinkRecord
from stormcellar.harness.search.servers.room import Room
from stormcellar.harness.search.servers.run import Ran, elsewhere, run_isolated, shrink_isolated, unpack

REPEATS: Final = 3
SHRINK_SHARE: Final = 0.1
"""The share of the search's time for which each finding is shrunk."""
SHRINK_RUNS_MIN: Final = 6
"""In a short search, shrinking gets the time of this many runs like the failed one."""
SHRINK_MIN_S: Final = 120.0
SHRINK_MAX_S: Final = 900.0


class Task(NamedTuple):
    """A run of the `plan`, or without one the shrinking of the finding with the cause `of_cause`. Its files
    go into `folder`, below the campaign's."""

    purpose: Purpose
    of_cause: str
    plan: Plan | None
    folder: str


class Done(NamedTuple):
    """`result` is a `Ran`, or the size of the smallest run. `files` come from a worker of Dask."""

    task: Task
    result: Ran | str
    files: bytes = b""


class ServerRuns(RandomRuns):
    """The main phase. With a `room`, it only begins a run while that admits one. `earlier` says for each
    finding in the `ledger` whether it has failed again."""

    keeps_order = False

    def __init__(self, campaign: Campaign, budget: Budget, ledger: Ledger, room: Room | None = None) -> None:
        super().__init__(campaign, budget)
        self.journal = Journal(campaign.path)
        self.under_way: list[Task] = []
        self._ledger, self._room = ledger, room
        self._earlier = _earlier_plans(ledger) if not self.journal.runs else {}
        self._seeds = (seed for seed in count(campaign.given["seed"]) if seed not in campaign.results)

    def player(self, start_method: str = "spawn") -> Player:
        """Threads are enough, because each only waits for the process of its run."""
        if self.budget.dask:
            return super().player(start_method)
        return Player(
            Tries(self.campaign.definition), elsewhere=partial(ThreadPoolExecutor, self.budget.jobs)
        )

    def runs(self) -> int:
        return len(self.campaign.results) + sum(task.purpose == "random" for task in self.under_way)

    def propose(self) -> Job[Any] | None:
        """Follow-ups come first, but take only half of the places, so that new seeds are still tried."""
        following = sum(task.purpose == "repeat" for task in self.under_way)
        follow_ups = self.follow_ups() if 2 * following <= len(self.under_way) else iter(())
        return self.job(lambda: next(follow_ups, None) or self._random())

    def job(self, choose: Callable[[], Task | None]) -> Job[Done] | None:
        if self._room is not None and not self._room.admits(len(self.under_way)):
            return None
        if (task := choose()) is None:
            return None
        self.under_way.append(task)
        play = partial(_play, task, self._work(task), self.campaign.path)
        if not self.budget.dask:
            return Job(partial(play, False), self.budget.jobs)
        if task.plan is None or task.plan.schedule:  # their files are on this machine
            return Job(partial(play, False))
        return Job(partial(play, True), self.budget.jobs, if_fatal=partial(_fatal, task))

    def follow_ups(self) -> Iterator[Task]:
        """The tasks that the findings still need, and that are not under way."""
        begun = Counter((task.purpose, task.of_cause, task.plan is None) for task in self.under_way)
        for cause, (_, plan) in self._earlier.items():
            if not begun["earlier", cause, False]:
                yield Task("earlier", cause, plan, f"runs/earlier-{token_hex(3)}")
        for cause, finding in self.journal.followed.items():
            original = RunDir(self.campaign.path / finding.first.folder)
            if not (finding.first.folder and original.plan.is_file()):
                continue
            if len(finding.repeats) + begun["repeat", cause, False] < REPEATS:
                yield Task("repeat", cause, original.read_plan(), f"{finding.first.folder}-{token_hex(3)}")
            is_due = finding.is_violation and finding.shrunk is None and len(finding.repeats) >= REPEATS
            if is_due and not begun["repeat", cause, True]:
                yield Task("repeat", cause, None, f"{finding.first.folder}-smallest")

    def observe(self, result: Any) -> None:
        task, outcome, files = result
        self.under_way.remove(next(each for each in self.under_way if each.folder == task.folder))
        unpack(files, self.campaign.path / task.folder)
        if isinstance(outcome, Ran):
            self._note_run(task, outcome)
        else:
            self.journal.add(ShrinkRecord(task.of_cause, outcome, task.folder if outcome else ""))
            self._remember(self.journal.findings[task.of_cause])

    def take_back(self) -> None:
        self.under_way.clear()

    def _random(self) -> Task | None:
        if self.is_hopeless or self.journal.is_full:
            return None
        seed = next(self._seeds)
        plan = self.campaign.plan(seed)
        if _changes_clock(plan) and not self._may_change_clock():
            definition = self.campaign.definition
            spared = dataclasses.replace(definition, skip_faults=(*definition.skip_faults, *OF_CLOCK))
            plan, _ = drawn(self.campaign.given, seed, definition=spared)
        return Task("random", "", plan, f"runs/{seed}")

    def _may_change_clock(self) -> bool:
        """Until a run has shown whether the server reads the clock, only one at a time tries that."""
        if self._reads_clock:
            return True
        is_being_tried = any(task.plan and _changes_clock(task.plan) for task in self.under_way)
        return not (is_being_tried or self.skipped_faults)

    @property
    def _reads_clock(self) -> bool:
        return any(trial.evidence.faults.get(name) for trial in self.trials for name in OF_CLOCK)

    @property
    def skipped_faults(self) -> Sequence[str]:
        """The faults of the clock, if the server has turned out not to read it."""
        if "faults" in self.space.given or self._reads_clock:
            return ()
        return OF_CLOCK if any(trial.evidence.ignores_clock for trial in self.trials) else ()

    def _work(self, task: Task) -> Callable[[Any, Path], Ran | str]:
        if task.plan is not None:
            return partial(run_isolated, task.plan)
        first = self.journal.findings[task.of_cause].first
        share_s = 0 if self.budget.seconds == float("inf") else SHRINK_SHARE * self.budget.seconds
        limit_s = min(max(share_s, SHRINK_RUNS_MIN * first.timing.total_s, SHRINK_MIN_S), SHRINK_MAX_S)
        return partial(shrink_isolated, self.campaign.path / first.folder, limit_s)

    def _note_run(self, task: Task, ran: Ran) -> None:
        plan, trial, folder = task.plan, ran.trial, self.campaign.path / task.folder
        assert plan is not None
        if task.purpose == "random":
            self.campaign.keep(replace(trial, marks={}), plan)
        is_kept = self.journal.should_keep(trial) and folder.is_dir()
        if not is_kept:
            shutil.rmtree(folder, ignore_errors=True)
        elif plan.schedule:
            _own_schedule(plan, folder)
            trial = replace(trial, replay=replay_command(RunDir(folder).read_plan()))
        followed_before = set(self.journal.followed)
        self.journal.add(
            RunRecord(
                purpose=task.purpose,
                of_cause=task.of_cause,
                trial=replace(
                    trial, marks={}, exceptions=(), evidence=Evidence(faults=trial.evidence.faults)
                ),
                workload=plan.workload,
                level=plan.level,
                nodes=len(plan.nodes),
                settings=without_secrets(plan).set,
                timing=ran.timing,
                failed_starts=ran.failed_starts,
                folder=task.folder if is_kept else "",
            )
        )
        if task.purpose == "earlier":
            self._settle(task.of_cause, trial)
        for cause in self.journal.followed.keys() - followed_before:
            self._remember(self.journal.followed[cause])

    def _settle(self, cause: str, trial: Trial) -> None:
        """A finding is forgotten once it has had its chances in runs that could have shown it."""
        tries = [run.trial for run in self.journal.runs if (run.purpose, run.of_cause) == ("earlier", cause)]
        is_found = cause in (trial.cause, *trial.causes)  # an earlier release may have named several kinds
        if is_found or len(tries) >= REPEATS:
            folder, _ = self._earlier.pop(cause)
            is_searched = all(each.status == "valid" for each in tries)
            self._ledger.settle(folder, is_found or cause in self.journal.findings, is_searched)

    def _remember(self, finding: Finding) -> None:
        """Keeps the smallest known run of a violation for the next search."""
        folder = (finding.shrunk and finding.shrunk.folder) or finding.first.folder
        if not (finding.is_violation and folder):
            return
        run_dir = RunDir(self.campaign.path / folder)
        plan = replace(run_dir.read_plan(), traces=False)
        if (run_dir.path / SCHEDULE).is_file():
            plan = replace(plan, schedule=str(run_dir.path / SCHEDULE))
        self._ledger.keep(Entry(finding.first.trial.reason, finding.cause), plan)


class FollowUps(Phase[Done]):
    """Finishes the repetitions and the shrinking after the random runs have used up their budget."""

    keeps_order = False

    def __init__(self, runs: ServerRuns) -> None:
        super().__init__(dataclasses.replace(runs.budget, runs=None, seconds=float("inf")))
        self._runs = runs

    def propose(self) -> Job[Done] | None:
        return self._runs.job(lambda: next(self._runs.follow_ups(), None))

    def observe(self, result: Done) -> None:
        self._runs.observe(result)

    def take_back(self) -> None:
        self._runs.take_back()

    def progress(self) -> str:
        return "repeating and shrinking the failures"


def _changes_clock(plan: Plan) -> bool:
    return any(spec.name in OF_CLOCK for spec in plan.fault_specs)


def _earlier_plans(ledger: Ledger) -> dict[str, tuple[Path, Plan]]:
    """The folder and the plan of each finding, by its cause."""
    found = {}
    for folder, entry in ledger.entries().items():
        try:
            found[entry.name] = folder, RunDir(folder).read_plan()
        except PlanError:  # a command was killed while it wrote the entry
            ledger.forget(folder)
    return found


def _own_schedule(plan: Plan, folder: Path) -> None:
    """Gives a kept run its own copy of its schedule, because the ledger replaces its files."""
    if Path(plan.schedule).is_file():
        shutil.copyfile(plan.schedule, folder / SCHEDULE)
        RunDir(folder).write_plan(replace(plan, schedule=str(folder / SCHEDULE)))


def _play(
    task: Task, work: Callable[[Any, Path], Ran | str], campaign: Path, is_remote: bool, tries: Tries
) -> Done:
    if is_remote:
        return Done(task, *elsewhere(partial(work, tries.definition)))
    return Done(task, work(tries.definition, campaign / task.folder))


def _fatal(task: Task) -> Done:
    assert task.plan is not None
    summary = "the run was repeated on several of Dask's workers, and each of them died"
    cause = Cause("workers died")
    return Done(
        task, Ran(Trial(task.plan.seed, FAILED, str(cause), summary, 0, "", replay_command(task.plan)))
    )
