"""The runs of many seeds, and the folder of their results:

runs/fuzz/<time>/  options.json         the settings that are not drawn, with the first seed
                   runs.jsonl           a `Trial` for each finished run
                   aimed.jsonl          the same for each aimed try that failed
                   failures/            the plan of each failed run, which pytest --chaos repeats
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Executor
from contextlib import nullcontext
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.checkers.operations import counted
from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.plan.plan import Plan, replay_command
from stormcellar.harness.core.plan.plan_file import FORMAT, read_plan_file
from stormcellar.harness.core.records import recorded_plan
from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically
from stormcellar.harness.core.records.run_dir import read_lines
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.analysis.tolerated import notes_of_search
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.harness.search.fuzz.single_run import run_seed
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget, Job, Phase
from stormcellar.harness.search.player import Player
from stormcellar.harness.search.suspects import FailedRun
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

STATUSES: Final = ("invalid", FAILED, "valid", "unknown", "vacuous")
"""The first of these that a run has is the status of the campaign."""
AT_ONCE: Final = 32
AIMED: Final = "aimed.jsonl"
PLAN_SUFFIX: Final = ".plan.json"
RAREST: Final = 8
"""The number of marks that runs look for."""


class Coverage:
    """By mark, the seeds of the runs that have reached it, in ascending order."""

    def __init__(self) -> None:
        self.seeds: dict[str, list[int]] = {}

    def add(self, result: Trial) -> None:
        for mark, is_reached in result.marks.items():
            seeds = self.seeds.setdefault(mark, [])
            if is_reached:
                insort(seeds, result.seed)

    def never(self) -> list[str]:
        """The marks that no run has reached."""
        return sorted([mark for mark, seeds in self.seeds.items() if not seeds])

    def example(self, seed: int, below: int) -> int | None:
        """The seed of a run that has reached a rare mark, and that the one of `seed` is to be like. Only runs
        with seeds `below` the given one count. None for every second `seed`, and without such a run."""
        known = {mark: seeds[: bisect_left(seeds, below)] for mark, seeds in self.seeds.items()}
        rare = sorted([mark for mark in known if known[mark]], key=lambda mark: (len(known[mark]), mark))
        if seed % 2 or not rare:
            return None
        return choice(fork(seed, "example"), known[choice(fork(seed, "mark"), rare[:RAREST])])


class Campaign:
    """`given`: as for `drawn`, with the first seed. `results`: by seed, also those of earlier sessions."""

    def __init__(
        self, path: Path, given: Mapping[str, Any] | None = None, definition: Definition = NAMES_ONLY
    ) -> None:
        """Continues the campaign in `path`, or begins one there if `given` is not None. Raises `PlanError`,
        `HistoryError` or `ArtifactsError`."""
        self.path = path
        self.definition = definition
        self.failures = path / "failures"
        self._runs = path / "runs.jsonl"
        options = path / "options.json"
        if given is not None:
            write_atomically(options, msgspec.json.encode({"format": FORMAT, **given}))
        self.given = given or read_plan_file(str(options)).settings
        self.results = {result.seed: result for result in self._recorded()}
        self.aimed = read_lines(path / AIMED, Trial)
        self.coverage = Coverage()
        for result in self.results.values():
            self.coverage.add(result)

    def _recorded(self) -> list[Trial]:
        """Removes the end of a line that was cut off when the campaign was killed."""
        if not self._runs.exists():
            return []
        lines = [line for line in self._runs.read_bytes().splitlines(keepends=True) if line.endswith(b"\n")]
        write_atomically(self._runs, b"".join(lines))
        return [msgspec.json.decode(line, type=Trial) for line in lines]

    def play(
        self, executor: Executor, workers: int, seeds: Iterable[int], ends: Callable[[], bool]
    ) -> Iterator[Trial]:
        """Runs those of the consecutive `seeds` that have no result yet, until `ends`; then finishes the ones
        that have begun."""
        phase = Seeds(self, takewhile(lambda _: not ends(), seeds), Budget(jobs=workers))
        return Search([phase], Player(Tries(self.definition), elsewhere=lambda: nullcontext(executor))).play()

    def learns_below(self, seed: int) -> int:
        """The run of `seed` depends on those below this seed. The others can be played at the same time: a
        quarter, and at least `AT_ONCE`."""
        first: int = self.given["seed"]
        return first + max(0, seed - first - AT_ONCE) * 3 // 4

    def model(self, seed: int) -> Plan | None:
        """The plan that the one of `seed` is to be like; None: none."""
        example = self.coverage.example(seed, self.learns_below(seed))
        return None if example is None else self.plan(example)

    def plan(self, seed: int) -> Plan:
        return drawn(self.given, seed, self.model(seed), self.definition)[0]

    def keep(self, result: Trial, plan: Plan | None = None) -> None:
        """Without its `plan`, that of a failure is chosen again from its seed."""
        if result.is_failure:
            self.failures.mkdir(exist_ok=True)
            recorded_plan.save(plan or self.plan(result.seed), self.failures / f"{result.seed}{PLAN_SUFFIX}")
        try:
            with self._runs.open("ab") as file:
                file.write(msgspec.json.encode(result, order="deterministic") + b"\n")
        except OSError as error:
            raise ArtifactsError(f"{self._runs} could not be written: {error.strerror or error}") from None
        self.results[result.seed] = result
        self.coverage.add(result)

    def keep_aimed(self, plan: Plan, failure: Trial) -> None:
        self.failures.mkdir(exist_ok=True)
        recorded_plan.save(plan, self.failures / f"aimed-{plan.seed}{PLAN_SUFFIX}")
        self.aimed.append(failure)
        write_atomically(self.path / AIMED, msgspec.json.Encoder().encode_lines(self.aimed))

    def causes(self) -> list[list[Trial]]:
        """The failures by their cause, the most frequent first, each in the order of seeds. A run with
        several kinds of anomaly appears under each."""
        groups: dict[str, list[Trial]] = {}
        for result in [*(result for _, result in sorted(self.results.items())), *self.aimed]:
            for cause, summary in result.causes.items():
                groups.setdefault(cause, []).append(
                    msgspec.structs.replace(result, cause=cause, summary=summary)
                )
        return sorted(groups.values(), key=len, reverse=True)

    def notes(self, option: str) -> list[str]:
        """Describes the exceptions that runs have tolerated. `option` shows how to forbid the one in `{}`."""
        return notes_of_search([result.exceptions for _, result in sorted(self.results.items())], option)


class Seeds(Phase[Trial]):
    """The phase that plays those of the consecutive `seeds` that have no result in the campaign yet. The
    first `alone` runs are made in this process."""

    def __init__(self, campaign: Campaign, seeds: Iterable[int], budget: Budget, alone: int = 0) -> None:
        super().__init__(budget)
        self.campaign = campaign
        self._alone = alone
        self._missing = (seed for seed in seeds if seed not in campaign.results)
        self._seed = next(self._missing, None)
        self._begun: deque[tuple[int, Mapping[str, Any]]] = deque()
        """The seed and the fixed settings of each run that is under way."""

    def runs(self) -> int:
        first: int = self.campaign.given["seed"]
        return len(self.campaign.results) if self._seed is None else self._seed - first

    def propose(self) -> Job[Trial] | None:
        campaign, seed = self.campaign, self._seed
        if seed is None or (self._begun and self._begun[0][0] < campaign.learns_below(seed)):
            return None
        given, workers = campaign.given, self._workers()
        if self.passed_over:
            given = {**given, "accept": (*given.get("accept", ()), *self.passed_over)}
        self._begun.append((seed, given))
        self._seed = next(self._missing, None)
        return Job(
            partial(_play, given, seed, campaign.model(seed)), workers, if_fatal=partial(self._fatal, seed)
        )

    def observe(self, result: Trial) -> FailedRun | None:
        campaign, (seed, given) = self.campaign, self._begun.popleft()
        campaign.keep(result)
        if not result.is_failure:
            return None
        return FailedRun(result, drawn(given, seed, campaign.model(seed), campaign.definition)[0])

    def progress(self) -> str:
        return f"{counted(len(self.campaign.results), 'random run')} so far"

    def _workers(self) -> int:
        if self.runs() < self._alone:
            return 0
        if self.budget.runs is None:
            return self.budget.jobs
        return min(self.budget.jobs, self.budget.runs - self._alone)

    def _fatal(self, seed: int) -> Trial:
        summary = "the run was repeated on several of Dask's workers, and each of them died"
        return Trial(seed, FAILED, "workers died", summary, 0, "", replay_command(self.campaign.plan(seed)))


def _play(given: Mapping[str, Any], seed: int, like: Plan | None, tries: Tries) -> Trial:
    return run_seed(given, seed, like, tries.definition)
