"""The options `pytest --chaos` and `pytest --races`. See docs/reference/options.md.

Every pytest in the environment loads this module, so it only imports the flags. With `--chaos` or
`--chaos-sim` it loads `harness/api/plugin/`; without them, tests with `chaos_cluster` or `chaos_run` are
skipped. With `--races` it loads `harness/races/`.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Generator, Iterable, Iterator
from contextlib import contextmanager
from importlib import import_module
from inspect import iscoroutinefunction
from pathlib import Path

import pytest

from stormcellar.harness.races.entry.flags import add_races_flags

PLUGINS = tuple(
    f"stormcellar.harness.api.plugin.{name}" for name in ("fixtures", "terminal_summary", "plan_files")
)
SKIP_REASON = "fault injection needs --chaos"
REGRESSION_TEST = "finding.plan.json"
ASKED_BY = frozenset({"chaos_cluster", "chaos_run"})
NEED_CHAOS = tuple(
    f"--chaos-{name}"
    for name in ("seed", "runs", "time", "jobs", "dask", "keep-going", "only-earlier", "accept-all", "traces")
)


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("chaos", "fault injection (stormcellar)")
    group.addoption("--chaos", action="store_true", help="run the tests with fault injection")
    group.addoption(
        "--chaos-sim",
        action="store_true",
        help="run them with their services in the simulator, where a seed gives the same run again",
    )
    group.addoption(
        "--chaos-place",
        choices=("sim", "local", "containers"),
        help="run them all in the simulator, on real processes, or in containers; without it, --chaos "
        "means local and --chaos-sim means sim, except for tests that name containers",
    )
    group.addoption(
        "--chaos-seed",
        type=int,
        metavar="N",
        help="make one run with this seed (by default it is random, and printed if the test fails)",
    )
    add = group.addoption
    add(
        "--chaos-runs",
        type=int,
        metavar="N",
        help="in the simulator, search N runs of each test for a failure",
    )
    add(
        "--chaos-time",
        metavar="TIME",
        help="search for this long, such as 5m (default: a journey's aimed tries, or else up to 50 runs)",
    )
    add("--chaos-jobs", type=int, metavar="N", help="processes of a search (default: one for each core)")
    add("--chaos-dask", metavar="ADDRESS", help="search on this Dask cluster: tcp://HOST:PORT")
    add(
        "--chaos-keep-going",
        action="store_true",
        default=None,
        help="search on after a failure, as scenarios and journeys do unless you pass -x",
    )
    add(
        "--chaos-only-earlier",
        action="store_true",
        default=None,
        help="only try the findings of earlier commands, and skip the tests that have none",
    )
    add(
        "--chaos-accept-all",
        action="store_true",
        default=None,
        help="add all present findings of each journey to its file of accepted ones",
    )
    add("--chaos-context", metavar="NAME", help="kubectl's context, for tests of pods")
    add("--chaos-namespace", metavar="NAME", help="their namespace")
    add("--chaos-traces", action="store_true", help="record what every node did for each operation")

    add = parser.getgroup("races", "races between the tests' requests and calls (stormcellar)").addoption
    add("--races", action="store_true", help="after the tests, let their requests and calls overlap")
    add_races_flags(add)


@pytest.hookimpl(hookwrapper=True)  # the newer kind of wrapper would stop a pytest with an old pluggy
def pytest_load_initial_conftests(early_config: pytest.Config) -> Generator[None, object, None]:
    flags = vars(early_config.known_args_namespace)
    if any(value or value == "" for name, value in flags.items() if name.partition("_")[0] == "races"):
        with _plain_imports():
            plugin = import_module("stormcellar.harness.races.entry.plugin").plugin_for(early_config)
        early_config.pluginmanager.register(plugin, "races")
    yield


def pytest_configure(config: pytest.Config) -> None:
    if place := config.option.chaos_place:  # it wins over a --chaos-sim, which is often in `addopts`
        config.option.chaos, config.option.chaos_sim = True, place == "sim"
    config.option.chaos |= config.option.chaos_sim
    if not config.getoption("--chaos"):
        return
    with _plain_imports():
        for name in PLUGINS:
            config.pluginmanager.register(import_module(name), name)


@contextmanager
def _plain_imports() -> Iterator[None]:
    """Otherwise pytest would first rewrite the assertions of the whole package, which takes seconds."""
    finders = sys.meta_path[:]
    sys.meta_path[:] = [each for each in finders if not type(each).__module__.startswith("_pytest.")]
    try:
        yield
    finally:
        added = [each for each in sys.meta_path if each not in finders]
        sys.meta_path[:] = added + finders


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if fixtures := metafunc._arg2fixturedefs.get("anyio_backend"):
        _leave_out_our_trio(metafunc.config, fixtures)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """This is where anyio multiplies the tests that were only marked after their collection."""
    for item in session.items:
        if item.get_closest_marker("anyio") and _is_async_without_backend(item):
            _leave_out_our_trio(session.config)
            return


def _is_async_without_backend(item: pytest.Item) -> bool:
    is_async = isinstance(item, pytest.Function) and iscoroutinefunction(item.function)
    return is_async and "anyio_backend" not in getattr(item, "fixturenames", ())


def _leave_out_our_trio(config: pytest.Config, fixtures: Iterable[object] = ()) -> None:
    with _plain_imports():
        module = import_module("stormcellar.harness.anyio_backends")
    module.leave_out_our_trio(config, fixtures)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--chaos"):
        return
    skip = pytest.mark.skip(reason=SKIP_REASON)
    for item in items:
        if ASKED_BY.intersection(getattr(item, "fixturenames", ())):
            item.add_marker(skip)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    given = [
        flag for flag in NEED_CHAOS if (value := config.getoption(flag)) is not None and value is not False
    ]
    if given and not config.getoption("--chaos"):
        terminalreporter.line(
            f"{' and '.join(given)} had no effect without --chaos or --chaos-sim", yellow=True
        )


class SkippedPlanFile(pytest.File):
    def collect(self) -> Iterator[pytest.Item]:
        item = SkippedPlan.from_parent(self, name="run")
        item.add_marker(pytest.mark.skip(reason=SKIP_REASON))
        yield item


class SkippedPlan(pytest.Item):
    def runtest(self) -> None:
        pytest.skip(SKIP_REASON)

    def reportinfo(self) -> tuple[Path, int, str]:
        return self.path, 0, self.name


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> SkippedPlanFile | None:
    """Reports a kept plan as skipped without `--chaos`. The plans that still lie in a search are not kept."""
    config = parent.config
    if (
        not file_path.name.endswith(".plan.json")
        or config.getoption("--chaos")
        or config.getoption("--races")
    ):
        return None
    if _is_of_search(file_path) and not any(map(parent.session.isinitpath, (file_path, file_path.parent))):
        return None
    with _plain_imports():
        is_ours = import_module("stormcellar.harness.core.plan.plan_file").is_our_plan(file_path)
    return SkippedPlanFile.from_parent(parent, path=file_path) if is_ours else None


def _is_of_search(path: Path) -> bool:
    return path.parent.name in ("failures", "findings") and os.path.isfile(path.parents[1] / "options.json")


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    """Leaves out run directories, with the test that `harness shrink` writes, unless the user names them.
    The folder of a finding is a test once it has left its search, but its code is never collected."""
    if os.path.isfile(collection_path.parent / REGRESSION_TEST) and collection_path.name == "description":
        return True
    if os.path.isfile(collection_path / REGRESSION_TEST) and not _is_of_search(collection_path):
        return None
    is_run = all(os.path.isfile(collection_path / name) for name in ("plan.json", "history.jsonl"))
    return True if is_run else None
