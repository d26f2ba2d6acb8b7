"""The examples of the manual that no other test runs."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from stormcellar.checkers.durability import Durability
from stormcellar.checkers.formats import read_history
from stormcellar.checkers.verdict import Status
from stormcellar.harness.cli import _parser as harness_parser
from stormcellar.store.cli.main import _parser as kv_parser
from tests.support.command import call_harness, result_of
from tests.support.nodes import cluster_port

DOCS = Path(__file__).resolve().parents[2] / "docs"
EXAMPLES = DOCS.parent / "examples"
HARNESS = (sys.executable, "-m", "stormcellar.harness")


def examples(page: str, language: str) -> list[str]:
    """The code blocks of a page. For `PAGE#HEADING`, they begin at that heading."""
    file, _, heading = page.partition("#")
    text = (DOCS / file).read_text()
    if heading:
        text = text[text.index(f"## {heading}\n") :]
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def python_examples(page: str) -> list[str]:
    return examples(page, "python")


def run(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(words, cwd=folder, capture_output=True, text=True, check=False)


def call(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """`harness` in this process, which then forgets the modules of `folder`."""
    path = list(sys.path)
    try:
        return call_harness(folder, *words)
    finally:
        sys.path[:] = path
        for name, module in list(sys.modules.items()):
            if (getattr(module, "__file__", None) or "").startswith(str(folder)):
                del sys.modules[name]


@pytest.fixture(scope="module")
def visited(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with a run of the workload in docs/reference/workloads.md."""
    folder = tmp_path_factory.mktemp("visits")
    shutil.copy(EXAMPLES / "visits/visits.py", folder)
    options = ("--workload", "visits:Visits", "--time-limit", "4", "--fault-interval", "1", "--seed", "1")
    done = run(folder, *HARNESS, "run", *options)
    assert done.returncode == 0, done.stdout + done.stderr
    return folder


REGISTER = """\
{"process":0,"f":"write","key":"x","value":1}
{"process":0,"type":"ok","f":"write","key":"x","value":1}
{"process":0,"f":"read","key":"x"}
{"process":0,"type":"ok","f":"read","key":"x","value":1}
"""


@pytest.mark.real
@pytest.mark.parametrize(
    ("page", "nth"),
    [
        ("how-to/histories.md", 0),
        ("how-to/histories.md", 1),
        ("reference/checkers/README.md", 0),
        ("reference/checkers/README.md", 1),
        ("reference/checkers/transactions.md", 0),
    ],
)
def test_checker_examples_run(page: str, nth: int, tmp_path: Path) -> None:
    (tmp_path / "runs/latest").mkdir(parents=True)
    text = examples(page, "json")[0] if page == "reference/checkers/transactions.md" else REGISTER
    for file in ("history.jsonl", "runs/latest/history.jsonl"):
        (tmp_path / file).write_text(text)
    example = python_examples(page)[nth]
    done = run(tmp_path, sys.executable, "-c", example)
    assert done.returncode == 0, done.stderr
    assert done.stdout


@pytest.mark.parametrize(
    ("page", "nth", "checker", "status"),
    [
        ("transactions.md", 0, "isolation", "valid"),
        ("README.md#Durability", 0, "isolation", "invalid"),
        ("README.md#Durability", 1, "carts", "valid"),
    ],
)
def test_example_history(page: str, nth: int, checker: str, status: str, tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(examples(f"reference/checkers/{page}", "json")[nth])
    verdict = result_of(call_harness(tmp_path, "check", "--json", "history.jsonl"))["verdict"]
    assert (verdict["checker"], verdict["status"]) == (checker, status)


def test_database_that_may_lose_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (example,) = python_examples("reference/checkers/README.md#Durability")
    (tmp_path / "cache_example.py").write_text(example)
    monkeypatch.syspath_prepend(tmp_path)
    database = import_module("cache_example").Memcached
    (tmp_path / "history.jsonl").write_text(examples("reference/checkers/README.md#Durability", "json")[0])
    checker = Durability(database.may_lose, level=next(iter(database.levels)))
    verdict = checker.check(read_history(tmp_path / "history.jsonl"))
    assert (verdict.status, len(verdict.details["may_be_lost"])) == (Status.VALID, 1)


def test_example_of_known_order(tmp_path: Path) -> None:
    page = (DOCS / "reference/checkers/transactions.md").read_text().partition("## Known order")[2]
    (example,) = re.findall(r"^```json\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    for text, anomaly in (
        (example, "fractured-read-realtime"),
        (re.sub(',"position":[0-9]+', "", example), None),
    ):
        (tmp_path / "history.jsonl").write_text(text)
        result = result_of(call_harness(tmp_path, "check", "--json", "history.jsonl"))
        assert result["verdict"]["details"].get("anomaly") == anomaly


def test_own_model(tmp_path: Path) -> None:
    history = (EXAMPLES / "tickets/history.jsonl").read_text()
    shutil.copy(EXAMPLES / "tickets/tickets.py", tmp_path)
    for text, code in ((history, 1), (history.replace("7", "8", 2), 0)):
        (tmp_path / "history.jsonl").write_text(text)
        words = ("check", "--model", "tickets:Tickets", "history.jsonl", "--html", "drawn.html")
        assert call(tmp_path, *words).returncode == code


@pytest.mark.real
def test_own_workload_finds_stale_copies(visited: Path) -> None:
    options = ("--workload", "visits:Visits", "--time-limit", "4", "--fault-interval", "1", "--seed", "1")
    call(visited, "run", *options, "--level", "one")
    results = json.loads((visited / "runs/latest/results.json").read_text())
    statuses = {part["checker"]: part["status"] for part in results["verdict"]["parts"]}
    assert (results["status"], statuses["never-falls"]) == ("invalid", "invalid")


@pytest.mark.real
@pytest.mark.parametrize(
    ("operation", "system"), [("add", "store"), ("no_such", "store"), ("enqueue", "registers:Registers")]
)
def test_missing_operation_is_refused_before_run(operation: str, system: str, visited: Path) -> None:
    text = (visited / "visits.py").read_text().replace('Call("read"', f'Call("{operation}"')
    module = f"calls_{operation}"  # of its own: Python would run a compiled file of the same size and second
    (visited / f"{module}.py").write_text(
        text.replace(f'Call("{operation}", op.key)', f'Call("{operation}", op.key, (1,))')
    )
    shutil.copy(EXAMPLES / "registers/registers.py", visited)
    before = set((visited / "runs").iterdir())
    cluster = ("--cluster", "sim" if system == "store" else "local")
    done = call(visited, "run", "--workload", f"{module}:Visits", "--system", system, *cluster)
    assert done.returncode == 254
    assert operation in done.stderr
    assert set((visited / "runs").iterdir()) == before


class Command(NamedTuple):
    """A command after `$`, and its answer on the page, where `...` stands for any text."""

    text: str
    answer: str


def commands(page: str) -> list[Command]:
    blocks = re.findall(r"^```(\w*)\n(.*?)^```$", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL)
    found = []
    for block in [text for language, text in blocks if not language]:
        for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            lines = part.replace("\\\n", " ").splitlines()
            found.append(Command(lines[0], "\n".join(lines[1:])))
    return found


ELSEWHERE: Final = ("lab/secret", "$token", "--cacert", "kv resolve", "kv leave")
"""Commands that need an encrypted cluster or a lost node."""


@pytest.mark.real
def test_commands_give_their_answers(tmp_path: Path) -> None:
    """Runs the commands of three pages one after the other in a shell."""
    asked = [
        command
        for page in ("store/README.md", "store/transactions.md", "store/security.md")
        for command in commands(page)
    ]
    asked = [command for command in asked if not any(words in command.text for words in ELSEWHERE)]
    (tmp_path / "dump.json").write_text(examples("reference/kv.md", "json")[0])
    asked.append(Command("kv load dump.json --existing overwrite", "keys: 6 written, 0 kept, 0 expired"))
    port = cluster_port()
    context = "$(kv get carts/ann | sed -n 's/.*--context //p')"
    script = "\n".join(f"{command.text}\nprintf '\\n[exit %s]\\n' $?" for command in asked)
    for here, there in (("lab --nodes 3", f"lab --nodes 3 --port {port}"), ("k5...", context)):
        script = script.replace(here, there)
    script = script.replace("localhost:8000", f"localhost:{port + 1000}")
    (tmp_path / "logo.png").write_bytes(b"\x89PNG")
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    try:
        done = subprocess.run(
            ["bash", "-c", script],
            cwd=tmp_path,
            env=os.environ | {"PATH": path, "COLUMNS": "100"},
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
    finally:
        run(tmp_path, sys.executable, "-m", "stormcellar.store", "cluster", "stop", "lab")
    results = re.findall(r"(.*?)\n\[exit (\d+)\]\n", done.stdout, re.DOTALL)
    for command, (output, code) in zip(asked, results, strict=True):
        if command.answer:
            expected = re.escape(command.answer).replace(re.escape("..."), ".*")
            result = output.rpartition("checking ...\n")[2]  # after the progress of a run
            shown = "\n".join(line.rstrip() for line in result.strip().splitlines())
            assert re.fullmatch(expected, shown, re.DOTALL), command.text
        else:
            assert code == "0", command.text


@pytest.mark.slow
def test_plan_file_of_manual(tmp_path: Path) -> None:
    (tmp_path / "nightly.toml").write_text(examples("reference/options.md", "toml")[0])
    words = ("run", "--plan", "nightly.toml", "--time-limit", "4s", "--seed", "1", "--json")
    plan = result_of(call_harness(tmp_path, *words))["plan"]
    assert (plan["workload"], plan["level"], plan["faults"]) == (
        "set",
        "quorum",
        ["partition", "kill:majority"],
    )


PLACEHOLDERS: Final = ("k5...", "NAME", "tickets:Tickets")


def documented_commands() -> Iterator[list[str]]:
    """Each `harness` and `kv` command in the code blocks of all pages."""
    for page in [DOCS.parent / "README.md", *DOCS.rglob("*.md")]:
        text = page.read_text().replace("\\\n", " ")
        block = r"^```(\w*)\n(.*?)^```$|((?:^    [^\n]*\n)+)"
        blocks = re.findall(block, text, re.MULTILINE | re.DOTALL)
        shell = [fenced or indented for kind, fenced, indented in blocks if kind in ("", "console", "sh")]
        for line in "\n".join(shell).splitlines():
            for part in re.split(r"&& |; |\| ", line):
                match = re.match(r"\s*(?:\$ )?(?:sudo )?((?:harness|kv) [a-z].*)", part)
                if match and not any(word in part for word in PLACEHOLDERS):
                    yield shlex.split(match[1].partition(" -- ")[0], comments=True)


@pytest.mark.slow
def test_documented_commands_are_accepted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "nightly.toml").write_text(examples("reference/options.md", "toml")[0])
    monkeypatch.chdir(tmp_path)
    refused = []
    for program, *words in documented_commands():
        try:
            (harness_parser if program == "harness" else kv_parser)(words).parse_args(words)
        except SystemExit as error:
            if error.code:
                refused.append(shlex.join([program, *words]))
    assert refused == []


@pytest.mark.real
def test_example_of_run(tmp_path: Path) -> None:
    done = run(tmp_path, sys.executable, str(EXAMPLES / "stale_reads/stale_reads.py"))
    assert done.stdout.startswith("invalid linearizable: stale read\n"), done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
def test_examples_of_scenarios(tmp_path: Path) -> None:
    shutil.copy(EXAMPLES / "charges/charges.py", tmp_path)
    charges = (EXAMPLES / "charges/test_charges.py").read_text()
    charges = charges.replace("Charges)", "Charges, rate=10, time_limit=3)")
    (tmp_path / "test_charges.py").write_text(f"{charges}\n{python_examples('how-to/scenarios.md')[1]}")
    counters = (EXAMPLES / "counters/test_counters.py").read_text()
    (tmp_path / "test_counters.py").write_text(counters.replace("time_limit=3", "time_limit=2, rate=20"))
    done = run(tmp_path, sys.executable, "-m", "pytest", "--chaos", "--chaos-sim", "--chaos-seed=1")
    assert "2 passed" in done.stdout, done.stdout


@pytest.mark.parametrize(("options", "code"), [((), 1), (("--expect", "sequential"), 0)])
def test_history_with_stale_read(options: tuple[str, ...], code: int, tmp_path: Path) -> None:
    assert (
        call_harness(tmp_path, "check", str(EXAMPLES / "history/history.jsonl"), *options).returncode == code
    )


@pytest.mark.parametrize(
    ("page", "checker"), [("README.md#Collections", "set"), ("README.md", "lost-updates")]
)
def test_history_breaks_its_checker(page: str, checker: str, tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").write_text(examples(f"reference/checkers/{page}", "json")[0])
    assert call_harness(tmp_path, "check", "history.jsonl", "--checker", checker).returncode == 1


@pytest.mark.real
def test_node_for_maelstrom(tmp_path: Path) -> None:
    shutil.copy(EXAMPLES / "maelstrom/echo.py", tmp_path)
    (command,) = re.findall(r"^    harness (.* echo\.py)$", (DOCS / "how-to/maelstrom.md").read_text(), re.M)
    done = run(tmp_path, *HARNESS, *command.split())
    assert done.returncode == 0, done.stdout + done.stderr
