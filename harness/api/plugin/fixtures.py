"""The fixtures `chaos_cluster` and `chaos_run`; loaded with `--chaos` only (`harness/pytest_plugin.py`).

Run directories are in `runs/pytest/TEST/` below pytest's root directory. They are removed if the test passes.
Otherwise each result is a section of pytest's report.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Generator as Yields
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, Unpack

import pytest

from stormcellar.errors import InvalidInput
from stormcellar.harness.api.caller import Caller, calling
from stormcellar.harness.api.options import Operations, Placed, RunOptions
from stormcellar.harness.api.plugin.clusters import MakeCluster as MakeCluster
from stormcellar.harness.api.plugin.clusters import PlaceOptions
from stormcellar.harness.api.plugin.coverage import counting_lines
from stormcellar.harness.api.plugin.terminal_summary import IS_TERMINAL, RUNS, WIDTH, progress_writer
from stormcellar.harness.api.result import Result, is_ignored, reason_of, with_notes
from stormcellar.harness.api.run import run
from stormcellar.harness.api.search import NoEarlierFindings
from stormcellar.harness.core.plan.plan_file import read_plan_file
from stormcellar.harness.core.records import run_dir
from stormcellar.harness.core.runner.recorder import RecorderError
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.one_run.assembly.catalog import has_random_runs
from stormcellar.harness.search.shrink.smallest import PAGE_FILE
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


PASSED: Final = pytest.StashKey[bool]()
BLAMED: Final = pytest.StashKey[Result]()
"""The invalid result that has failed a test."""
ASSERTS_VALID: Final = re.compile(
    r"assert (False\n.*where False = <chaos run: invalid.*>\.valid$|<chaos run: invalid)", re.M
)
"""The message with which `assert result.valid` or `assert result` fails."""
SEARCH_FLAGS: Final = {
    "runs": "runs",
    "search_time": "time",
    "jobs": "jobs",
    "dask": "dask",
    "keep_going": "keep-going",
    "only_earlier": "only-earlier",
    "accept_all": "accept-all",
}
"""The arguments of a search, with their options in pytest: `--chaos-runs` and so on."""
LIMITS: Final = frozenset({"runs", "search_time"})


class FixtureOptions(RunOptions, PlaceOptions, total=False):
    """The keywords of `chaos_run`."""


class MakeRun:
    """`chaos_run(cluster, operations, ...)` is `stormcellar.run` with pytest's options as defaults. `cluster`
    is a `Service`, a `Database`, a class, or the result of the older `chaos_cluster`. A result that is not
    valid fails the test, unless the test looks at its outcome. See docs/reference/options.md."""

    def __init__(self, item: pytest.Item) -> None:
        self._config = config = item.config
        command = (
            ("pytest", "--chaos", "--chaos-sim") if config.getoption("--chaos-sim") else ("pytest", "--chaos")
        )
        if place := config.getoption("--chaos-place"):
            command = ("pytest", "--chaos-place", place)
        self.caller = Caller(item.nodeid, config.rootpath / run_dir.ROOT, command, config.stash[WIDTH])
        self.caller.write, self.caller.is_terminal = progress_writer(config), config.stash[IS_TERMINAL]
        self.runs: list[Result] = []

    def __call__(
        self,
        cluster: Placed | Database | type,
        operations: Operations | None = None,
        **options: Unpack[FixtureOptions],
    ) -> Result:
        try:
            if isinstance(cluster, Database | type):
                place = _take_place(options)
                cluster = MakeCluster(self._config, "chaos_run")(cluster, **place)
            if not isinstance(cluster, Placed):
                raise InvalidInput(
                    f"cluster is {cluster!r}; it must be a Service, a Database, a class, "
                    "or the return value of chaos_cluster"
                )
            cluster, moved = _as_recorded(cluster, options)
            arguments, unused = self._with_defaults(cluster, options, not has_random_runs(operations))
            with calling(self.caller):
                result = with_notes(run(cluster, operations, **arguments), *moved, *unused)
        except NoEarlierFindings:
            pytest.skip("this test has no earlier findings")
        except (InvalidInput, run_dir.ArtifactsError, RecorderError) as error:
            sentence = str(error)
        else:
            broken = [
                part for part in result.verdict.parts if part.details.get("exception") == "CheckerError"
            ]
            self.runs.append(result := replace(result))  # which nobody has looked at yet
            if not broken:
                return result
            sentence = f"{broken[0].checker}: {broken[0].summary}"
        pytest.fail(f"chaos_run: {sentence}", pytrace=False)

    def _with_defaults(
        self, cluster: Placed, options: RunOptions, is_only_aimed: bool
    ) -> tuple[Any, list[str]]:
        """Adds pytest's options, unless the test names a run of its own. Also returns a note on the options
        and arguments that are not used.

        The same test runs on real and on simulated nodes, so its arguments for a search hold only in the
        simulator. `--chaos-seed` replaces the search by one run, and `--chaos-runs` and `--chaos-time`
        replace its limits. A journey is searched everywhere."""
        option = self._config.getoption
        own: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
        own |= {"traces": True} if option("--chaos-traces") else {}
        search = {name: own.pop(name) for name in SEARCH_FLAGS if name in own}
        asked = {name: option(f"--chaos-{flag}") for name, flag in SEARCH_FLAGS.items()}
        asked = {name: value for name, value in asked.items() if value is not None}
        flags, seed = [f"--chaos-{SEARCH_FLAGS[name]}" for name in asked], option("--chaos-seed")
        fixed = next((name for name in ("plan", "schedule", "seed") if name in own), None)
        own |= {} if fixed else {"seed": seed}
        if fixed and seed is not None:
            flags.append("--chaos-seed")
        unlimited = {name: value for name, value in search.items() if name not in LIMITS}
        searched = own | (search if LIMITS.isdisjoint(asked) else unlimited)
        if option("maxfail") == 1 and cluster.definition.given and "accept_all" not in searched | asked:
            searched.setdefault("keep_going", False)
        if is_only_aimed and fixed in (None, "seed"):
            remote = ["--chaos-dask"] if asked.pop("dask", None) else []
            return searched | asked, _unused(remote, "a journey has no random runs")
        if cluster.options["cluster"] != "sim":
            return own, _unused([*flags, *search], "real nodes get a single run; a search needs --chaos-sim")
        if fixed:
            return own | search, _unused(flags, f"the test gives its own {fixed}")
        if seed is not None and LIMITS.isdisjoint(asked):
            return own, _unused(flags, "--chaos-seed makes a single run")
        accepting = ["--chaos-accept-all"] if asked.pop("accept_all", None) else []
        return searched | asked, _unused(accepting, "only a journey has a file of accepted findings")


def _take_place(options: Any) -> dict[str, Any]:
    """Removes the keywords of `PlaceOptions`, and returns those that have a value."""
    place = {name: options.pop(name, None) for name in PlaceOptions.__annotations__}
    return {name: value for name, value in place.items() if value not in (None, "")}


def _unused(names: list[str], why: str) -> list[str]:
    if not names:
        return []
    return [f"{' and '.join(names)} {'was' if len(names) == 1 else 'were'} not used, because {why}"]


def _as_recorded(cluster: Placed, options: RunOptions) -> tuple[Placed, list[str]]:
    """A kept run of the simulator is simulated again, also without `--chaos-sim`. Also returns a note on
    that."""
    if "plan" not in options or not options["plan"] or cluster.options["cluster"] != "local":
        return cluster, []
    if read_plan_file(os.fspath(options["plan"])).settings.get("cluster") != "sim":
        return cluster, []
    note = "this run was simulated, because its plan was recorded in the simulator"
    return replace(cluster, options={**cluster.options, "cluster": "sim"}), [note]


@pytest.fixture
def chaos_cluster(request: pytest.FixtureRequest) -> MakeCluster:
    """Describes the nodes together with their place, for `chaos_run`. It takes a `Service`, a `Database`, or
    the arguments of `Service`, whose `cwd` then defaults to pytest's root directory. `simulated=True` or
    `False` overrides `--chaos-sim`. With `compose` or `containers`, the nodes are containers, and `port` can
    take the place of a `Database`."""
    return MakeCluster(request.config)


@pytest.fixture
def chaos_run(request: pytest.FixtureRequest) -> Yields[MakeRun]:
    make = MakeRun(request.node)
    request.node.stash[RUNS] = make.runs
    with counting_lines(request.config):
        yield make
    results = [each for result in make.runs for each in (*result.others, result)]
    paths = [each.path for result in results for each in (result, result.smallest) if each is not None]
    # These include the runs that the test has shrunk itself.
    shrunk = [path for path in make.caller.directories if (path / PAGE_FILE).exists()]
    paths += [path for path in shrunk if path not in paths]
    kept = [] if request.node.stash.get(PASSED, False) else paths or make.caller.directories[-1:]
    for path in make.caller.directories:
        if path not in kept:
            _remove(path, make.caller.root)
    if kept:
        run_dir.point_latest(make.caller.root, run_dir.RunDir(kept[-1]))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Yields[None, None, None]:
    """Fails a test that has passed without looking at a result that is not valid. If that result is invalid,
    or if the test has merely asserted that it is valid, its explanation replaces the traceback."""
    try:
        yield
    except AssertionError as error:
        blamed = [result for result in item.stash.get(RUNS, []) if result.status == "invalid"][-1:]
        if not blamed or not ASSERTS_VALID.match(str(error)):
            raise
    else:
        blamed = [result for result in item.stash.get(RUNS, []) if is_ignored(result)][:1]
    for result in blamed:
        if result.status == "invalid":
            item.stash[BLAMED] = result
        pytest.fail(_described(result) if result.status == "invalid" else reason_of(result), pytrace=False)


def _described(result: Result) -> str:
    return f"{result.text}{(result.smallest or result).command}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Yields[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.when == "call":
        item.stash[PASSED] = report.passed
    if report.failed and report.when != "teardown":
        blamed = item.stash.get(BLAMED, None)
        if blamed is not None and (crash := getattr(report.longrepr, "reprcrash", None)):
            crash.message = reason_of(blamed)  # for the line that begins with FAILED
        others = [result for result in item.stash.get(RUNS, []) if result is not blamed]
        report.sections += [(f"chaos run: {result.status}", _described(result)) for result in others]
    return report


def _remove(path: Path, root: Path) -> None:
    """Removes the run directory, and its parents up to `root` if they are empty."""
    shutil.rmtree(path, ignore_errors=True)
    for parent in path.parents:
        try:
            parent.rmdir()
        except OSError:
            return
        if parent == root:
            return
