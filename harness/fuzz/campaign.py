"""The runs of many seeds, and the folder of their results:

runs/fuzz/<time>/  options.json         the settings that are not drawn, with the first seed
                   runs.jsonl           a `Trial` for each finished run
                   failures/            the plan of each failed run, which pytest --chaos repeats
"""

from __future__ import annotations

import os
import signal
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import FIRST_COMPLETED, Executor, Future, ProcessPoolExecutor, wait
from multiprocessing import get_context, parent_process
from pathlib import Path
from threading import Thread
from typing import Any, Final

import msgspec

from stormcellar.harness.analysis.summary import FAILED
from stormcellar.harness.analysis.tolerated import notes_of_search
from stormcellar.harness.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.fuzz.draw import drawn
from stormcellar.harness.fuzz.single_run import run_timed
from stormcellar.harness.generators.seeded import choice, fork
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.planning.plan import Plan, replay_command
from stormcellar.harness.planning.plan_file import FORMAT, read_plan_file
from stormcellar.harness.records import recorded_plan
from stormcellar.harness.records.atomic_write import ArtifactsError, write_atomically
from stormcellar.harness.runner.signals import SIGNALS
from stormcellar.harness.simulator.programs.warm_starts import warm_starts_for_ever
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

POLL_S: Final = 0.5
AT_ONCE: Final = 32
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
        self.spent_s = 0.0
        """The processor time of the runs that this object has played."""
        self.definition = definition
        self.failures = path / "failures"
        self._runs = path / "runs.jsonl"
        options = path / "options.json"
        if given is not None:
            write_atomically(options, msgspec.json.encode({"format": FORMAT, **given}))
        self.given = given or read_plan_file(str(options)).settings
        self.results = {result.seed: result for result in self._recorded()}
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
        missing = (seed for seed in seeds if seed not in self.results)
        seed = next(missing, None)
        running: dict[Future[tuple[Trial, float]], int] = {}
        while running or (seed is not None and not ends()):
            while seed is not None and len(running) < workers and not ends():
                if min(running.values(), default=seed) < self._learns_below(seed):
                    break
                future = executor.submit(run_timed, self.given, seed, self.model(seed), self.definition)
                running[future] = seed
                seed = next(missing, None)
            for future in wait(running, POLL_S, FIRST_COMPLETED).done:
                result = self._result(running.pop(future), future)
                self._keep(result)
                yield result

    def _result(self, seed: int, future: Future[tuple[Trial, float]]) -> Trial:
        """Dask gives up on a run after it has killed several workers, which counts as a failure of that
        run."""
        if type(future.exception()).__name__ != "KilledWorker":
            result, took_s = future.result()
            self.spent_s += took_s
            return result
        summary = "the run was repeated on several of Dask's workers, and each of them died"
        return Trial(seed, FAILED, "workers died", summary, 0, "", replay_command(self.plan(seed)))

    def _learns_below(self, seed: int) -> int:
        """The run of `seed` depends on those below this seed. The others can be played at the same time: a
        quarter, and at least `AT_ONCE`."""
        first: int = self.given["seed"]
        return first + max(0, seed - first - AT_ONCE) * 3 // 4

    def model(self, seed: int) -> Plan | None:
        """The plan that the one of `seed` is to be like; None: none."""
        example = self.coverage.example(seed, self._learns_below(seed))
        return None if example is None else self.plan(example)

    def plan(self, seed: int) -> Plan:
        return drawn(self.given, seed, self.model(seed), self.definition)[0]

    def _keep(self, result: Trial) -> None:
        if result.is_failure:
            self.failures.mkdir(exist_ok=True)
            recorded_plan.save(self.plan(result.seed), self.failures / f"{result.seed}{PLAN_SUFFIX}")
        try:
            with self._runs.open("ab") as file:
                file.write(msgspec.json.encode(result, order="deterministic") + b"\n")
        except OSError as error:
            raise ArtifactsError(f"{self._runs} could not be written: {error.strerror or error}") from None
        self.results[result.seed] = result
        self.coverage.add(result)

    def causes(self) -> list[list[Trial]]:
        """The failures by their cause, the most frequent first, each in the order of seeds."""
        groups: dict[str, list[Trial]] = {}
        for _, result in sorted(self.results.items()):
            if result.is_failure:
                groups.setdefault(result.cause, []).append(result)
        return sorted(groups.values(), key=len, reverse=True)

    def notes(self, option: str) -> list[str]:
        """Describes the exceptions that runs have tolerated. `option` shows how to forbid the one in `{}`."""
        return notes_of_search([result.exceptions for _, result in sorted(self.results.items())], option)


class InThisProcess(Executor):
    """Makes each run at once."""

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **keywords: Any) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_result(function(*arguments, **keywords))
        return future


def processes(number: int, method: str = "spawn") -> ProcessPoolExecutor:
    """Processes that end with this one, and leave ctrl-C and other signals to it. `method` is the start
    method of `multiprocessing`."""
    return ProcessPoolExecutor(number, get_context(method), _prepare)


def _prepare() -> None:
    for signum in SIGNALS:
        signal.signal(signum, lambda *_: None)  # not ignored, as programs that they start would inherit that
    warm_starts_for_ever()
    Thread(target=_end_with_parent, daemon=True).start()


def _end_with_parent() -> None:
    if parent := parent_process():
        parent.join()
        os._exit(1)
