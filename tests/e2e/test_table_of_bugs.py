"""The one table: each kind of planted bug, with each kind of client, under each strategy and its executor.

Each cell is a whole search. It must find its bug, and pass the correct server with the same options, unless
the table says why it cannot reach that bug. The nightly tier runs all cells, and the others those in `QUICK`.
"""

import pkgutil
import re
from functools import cache
from itertools import product
from typing import NamedTuple

import pytest

from stormcellar.harness.search import examination
from stormcellar.harness.servers import executors
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.reproducer.folder import FindingFolders
from stormcellar.harness.servers.strategies.catalog import STRATEGIES
from tests.support import tiers
from tests.support.command import call_harness


class Unreachable(NamedTuple):
    reason: str


class Column(NamedTuple):
    """A strategy. Its `options` leave out all others, and it has nothing to send for the clients that it
    `lacks`."""

    executor: str
    options: str
    lacks: dict[str, Unreachable]


class Bug(NamedTuple):
    """A row, with a pattern for the name of its finding, and the further options of each column."""

    finding: str
    columns: dict[str, tuple[str, ...] | Unreachable]
    hidden_from: dict[str, Unreachable] = {}  # noqa: RUF012


CLIENTS = {"modelled": "Modelled", "commands": "OnlyCommands", "base": "OfBaseClass"}
NO_COMMANDS = {"modelled": Unreachable("this client sends no commands, and takes no dumps")}
ONLY_OWN_DUMP = {**NO_COMMANDS, "base": Unreachable("a dump of Redis has no such value")}
COLUMNS = {
    "random": Column(
        "cluster",
        "--sweep off --workload set --rate 100 --time-limit 0.1 --fault-interval 0.4",
        {"commands": Unreachable("the rounds need a modelled workload")},
    ),
    "commands": Column("cluster", "--sweep off --workload dumps --fault-interval 0.4", NO_COMMANDS),
    "sweep": Column("single_node", "--sweep only", {}),
}


def everywhere(situation, failure, *of_commands):
    return {
        "random": ("--situation", situation),
        "commands": ("--situation", situation, *of_commands),
        "sweep": ("--faults", f"step:{failure}"),
    }


WRITER = ("--writers", "1", "--namespaces", "100", "--rate", "10")
KILL = everywhere("kill", "crash-before")
STOP = everywhere("restart:graceful", "stop")
FAILED_WRITE = everywhere("contention with step:io-error=write.log", "io-error", *WRITER)
SHORT_WRITE = everywhere("step:short-write=write.log; heal step; kill", "short-write", *WRITER)
FAILED_READ = everywhere("kill with step:io-error=read.log", "io-error")
FAILED_OPEN = everywhere("kill with step:io-error=open.log", "io-error")
KEEPS_PAGES = Unreachable("only the single node drops the pages of a failed sync")
FAILED_SYNC = {**FAILED_WRITE, "random": KEEPS_PAGES, "commands": KEEPS_PAGES}
COMMANDS = {**KILL, "random": Unreachable("the rounds only send modelled operations")}
LOST = "(set|dumps): lost"

BUGS = {
    # The exit and the log of each life
    "segfault-on-first-data": Bug("crashes: died of SIGSEGV", KILL),
    "segfault-after-error": Bug("crashes: died of SIGSEGV", FAILED_WRITE),
    "assertion-after-error": Bug("crashes: Assertion", FAILED_WRITE),
    "segfault-in-shutdown": Bug("crashes: died of SIGSEGV", STOP),
    "child-crashes": Bug("crashes: died of SIGSEGV", KILL),
    "sanitizer-report": Bug("node-errors: runtime error", KILL),
    # Acknowledged changes
    "forgets": Bug(LOST, KILL),
    "acknowledges-early": Bug(LOST, KILL),
    "ignores-failed-write": Bug(LOST, FAILED_WRITE),
    "ignores-failed-sync": Bug(LOST, FAILED_SYNC),
    "ignores-failed-read": Bug(LOST, FAILED_READ),
    "ignores-failed-open": Bug(LOST, FAILED_OPEN),
    "keeps-torn-record": Bug(LOST, SHORT_WRITE),
    # Each namespace
    "garbles-dump": Bug("dumps: unreadable", COMMANDS, NO_COMMANDS),
    "command-hangs": Bug("dumps: no result from SADD", COMMANDS, NO_COMMANDS),
    "command-disconnects": Bug("dumps: no result from SADD", COMMANDS, NO_COMMANDS),
    "internal-error": Bug("dumps: internal error", COMMANDS, NO_COMMANDS),
    "changes-type": Bug(r"dumps: changed \*/flag", COMMANDS, ONLY_OWN_DUMP),
    "counter-falls": Bug(r"dumps: changed \*/counter", COMMANDS, ONLY_OWN_DUMP),
}
QUICK = [
    ("segfault-after-error", "modelled", "sweep"),
    ("ignores-failed-write", "commands", "sweep"),
    ("acknowledges-early", "base", "random"),
    ("command-disconnects", "commands", "commands"),
]


def options_of(bug, client, strategy):
    """The options of a cell, or the reason why it is `Unreachable`."""
    row = BUGS[bug]
    return COLUMNS[strategy].lacks.get(client) or row.hidden_from.get(client) or row.columns[strategy]


REACHABLE = [
    cell for cell in product(BUGS, CLIENTS, COLUMNS) if not isinstance(options_of(*cell), Unreachable)
]


def test_each_strategy_has_a_column():
    assert set(COLUMNS) == {strategy.name for strategy in STRATEGIES}
    assert all(set(bug.columns) == set(COLUMNS) for bug in BUGS.values())


def test_each_executor_has_a_column():
    folders = {module.name for module in pkgutil.iter_modules(executors.__path__) if module.ispkg}
    assert {column.executor for column in COLUMNS.values()} == folders


def test_nothing_is_left_out():
    assert {bug for bug, _, _ in REACHABLE} == set(BUGS)
    assert {client for _, client, _ in QUICK} == set(CLIENTS)
    assert {strategy for _, _, strategy in QUICK} == set(COLUMNS)


@pytest.fixture(scope="module")
def search(tmp_path_factory):
    @cache  # many cells have the same twin
    def search(bug, client, strategy, options):
        folder = tmp_path_factory.mktemp("cell")
        words = ["--system", f"tests.support.planted:{CLIENTS[client]}", "--set", f"bug={bug}"]
        words += ["--seed", "1", "--runs", "1", "--jobs", "1", *COLUMNS[strategy].options.split(), *options]
        done = call_harness(folder, "fuzz", *words)
        assert done.returncode in (0, 1), done.stdout + done.stderr
        return done, Journal(next(folder.glob("runs/fuzz/*")))

    return search


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize(
    ("bug", "client", "strategy"), REACHABLE if tiers.current is tiers.Tier.NIGHTLY else QUICK
)
def test_cell_finds_only_its_bug(search, monkeypatch, bug, client, strategy):
    monkeypatch.setattr(examination, "FOLLOWED_MAX", 0)  # shrinking would take minutes for each cell
    monkeypatch.setattr(FindingFolders, "try_scripts", lambda *_: None)
    options = options_of(bug, client, strategy)
    broken, journal = search(bug, client, strategy, options)
    assert broken.returncode == 1, broken.stdout
    assert any(re.match(BUGS[bug].finding, name) for name in journal.findings), broken.stdout
    assert {run.purpose for run in journal.runs if run.is_new} <= {strategy}
    assert bool(journal.sessions) == (COLUMNS[strategy].executor == "single_node")
    correct, _ = search("none", client, strategy, options)
    assert correct.returncode == 0, correct.stdout


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize("strategy", ["commands", "sweep"])
def test_bad_luck_is_only_reported(search, strategy):
    done, journal = search("disconnects-once", "commands", strategy, KILL[strategy])
    assert done.returncode == 0, done.stdout
    assert "did not come back" in done.stdout
    (kept,) = journal.folder.glob("runs/*/history.jsonl")
    assert kept.parent.name in done.stdout


AT_REST = [
    (bug, client)
    for bug, client, strategy in REACHABLE
    if strategy == "commands" and BUGS[bug].columns[strategy] in (KILL[strategy], STOP[strategy])
]


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize(
    ("bug", "client"), AT_REST if tiers.current is tiers.Tier.NIGHTLY else [("sanitizer-report", "commands")]
)
def test_resting_scripts_on_single_node(search, monkeypatch, bug, client):
    """The commands have both executors. They take this one unless an option sets their pace. A run that it
    cannot finish, as with a client that raises at each dump, is repeated on a cluster."""
    monkeypatch.setattr(examination, "FOLLOWED_MAX", 0)
    monkeypatch.setattr(FindingFolders, "try_scripts", lambda *_: None)
    monkeypatch.setitem(
        COLUMNS, "resting", Column("single_node", "--sweep off --workload dumps", NO_COMMANDS)
    )
    options = options_of(bug, client, "commands")
    broken, journal = search(bug, client, "resting", options)
    assert any(re.match(BUGS[bug].finding, name) for name in journal.findings), broken.stdout
    correct, of_correct = search("none", client, "resting", options)
    assert correct.returncode == 0, correct.stdout
    raises_at_each_dump = (bug, client) == ("garbles-dump", "base")
    assert journal.runs[0].is_quick or (raises_at_each_dump and journal.runs[0].trial.status == "failed")
    assert of_correct.runs[0].is_quick
