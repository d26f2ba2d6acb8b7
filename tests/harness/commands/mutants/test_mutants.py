"""Changes of source text: where they apply, and that `harness fuzz --mutants` finds the broken systems."""

from __future__ import annotations

from contextlib import chdir
from pathlib import Path
from typing import Any

import pytest

from stormcellar.harness import cli
from stormcellar.harness.commands.mutants.changes import Mutant, read_mutants
from stormcellar.harness.commands.mutants.trials import Effort, in_process
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.search.fuzz.single_run import run_seed

FILES = sorted((Path(__file__).parents[3] / "mutants").rglob("*.toml"))
SAMPLE = {
    "A cas never finds the expected value": ("linearizable", 1),
    "No answer waits for the disk": ("linearizable: lost write", 4),
    "A replica keeps the value that arrived last": ("staleness: stale read", 2),
    "Every node has sets of its own": ("last-reads", 1),
}
"""With the cause of the failure, and the seed from which it is searched."""
SERVICES = {"Counters": "counter", "Sets": "set", "Shelves": "queue"}
SHORT = {"rate": 50.0, "time_limit_s": 0.7, "fault_interval_s": 1.0}
SHOP = """
title = "Shop"
[[mutants]]
name = "It is closed"
file = "shop/opening.py"
old = "{old}"
new = "closed"
"""
STORE = """
title = "Store"
[run]
faults = "none"
time-limit = 0.5
rate = 500
workload = "register"

[[mutants]]
name = "broken"
file = "stormcellar/store/core/coordinator.py"
old = "if held == expect"
new = "if held != expect"

[[mutants]]
name = "equivalent"
file = "stormcellar/store/core/coordinator.py"
old = "if held == expect"
new = "if expect == held"

[[mutants]]
name = "known"
file = "stormcellar/store/core/coordinator.py"
old = "if held == expect"
new = "if expect == held"
unfound = "it is the same"
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A file of mutants beside a package `shop`, in the working directory."""
    (tmp_path / "shop/shelves").mkdir(parents=True)
    (tmp_path / "shop/opening.py").write_text("open, open, ajar")
    (tmp_path / "shop/hours.py").write_text("9")
    (tmp_path / "shop/shelves/top.txt").write_text("tea")
    monkeypatch.chdir(tmp_path)
    return tmp_path / "mutants.toml"


def test_copy_differs_in_one_file(shop: Path, tmp_path: Path) -> None:
    shop.write_text(SHOP.format(old="ajar"))
    title, [mutant] = read_mutants(shop)
    mutant.write(tmp_path / "copy")
    assert title == "Shop"
    texts = {name: (tmp_path / "copy/shop" / name).read_text() for name in ("opening.py", "shelves/top.txt")}
    assert texts == {"opening.py": "open, open, closed", "shelves/top.txt": "tea"}
    assert (tmp_path / "copy/shop/hours.py").resolve() == (tmp_path / "copy/shop/hours.py").absolute()
    assert (tmp_path / "shop/opening.py").read_text() == "open, open, ajar"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
@pytest.mark.parametrize("last", ["\n", ""])
def test_mutants_as_editors_save_them(shop: Path, encoding: str, line_end: str, last: str) -> None:
    text = SHOP.format(old="ajar\\nshut").strip() + last
    shop.write_bytes(text.replace("\n", line_end).encode(encoding))
    (shop.parent / "shop/opening.py").write_text("ajar\nshut")
    _, [mutant] = read_mutants(shop)
    assert mutant.source == b"closed"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "cp1252"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
@pytest.mark.parametrize("last", ["\n", ""])
def test_source_as_editors_save_it(
    shop: Path, tmp_path: Path, encoding: str, line_end: str, last: str
) -> None:
    """All but the replaced text is as it was."""
    source = f"# coding: {encoding}\n# Café\nhours = 1\najar\nshut{last}"
    shop.write_text(SHOP.format(old="ajar\\nshut"))
    (tmp_path / "shop/opening.py").write_bytes(source.replace("\n", line_end).encode(encoding))
    _, [mutant] = read_mutants(shop)
    mutant.write(tmp_path / "copy")
    changed = source.replace("ajar\nshut", "closed").replace("\n", line_end).encode(encoding)
    assert (tmp_path / "copy/shop/opening.py").read_bytes() == changed


def test_unreadable_source_is_named(shop: Path) -> None:
    shop.write_text(SHOP.format(old="ajar"))
    (shop.parent / "shop/opening.py").write_bytes(b"# Caf\xe9\najar")
    with pytest.raises(PlanError, match=r"'It is closed': shop/opening\.py cannot be changed"):
        read_mutants(shop)


@pytest.mark.parametrize(("old", "count"), [("open", 2), ("locked", 0)])
def test_text_must_occur_once(shop: Path, old: str, count: int) -> None:
    shop.write_text(SHOP.format(old=old))
    with pytest.raises(PlanError, match=rf"mutants\.toml, 'It is closed': old occurs {count} times"):
        read_mutants(shop)


@pytest.mark.parametrize(
    "text", ["title = 1", "title =", SHOP.format(old="ajar").replace("opening", "missing"), "[[mutants]]"]
)
def test_wrong_file_is_refused(shop: Path, text: str) -> None:
    shop.write_text(text)
    with pytest.raises(PlanError, match="--mutants"):
        read_mutants(shop)


@pytest.mark.parametrize("path", FILES, ids=[path.stem for path in FILES])
def test_mutants_fit_the_source(path: Path) -> None:
    _, mutants = read_mutants(path)
    assert len({mutant.name for mutant in mutants}) == len(mutants)


@pytest.mark.real
def test_table_tells_found_from_equivalent(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "store.toml").write_text(STORE)
    with chdir(tmp_path):
        assert cli.main(["fuzz", "--mutants", "store.toml", "--runs", "2", "--jobs", "1"]) == 1
    (kept,) = tmp_path.glob("runs/mutants/*Z/reproduction.txt")
    assert "accepted=" in kept.read_text()
    rows = [line.split(" | ") for line in capfd.readouterr().out.splitlines()]
    broken, equivalent, known = (row for row in rows if row[0] in ("| broken", "| equivalent", "| known"))
    assert broken[1:3] == ["linearizable", "1"]
    assert equivalent[2:] == known[2:] == ["-", "-", "-", "- |"]
    assert known[1] == "not found: it is the same"


@pytest.mark.real
@pytest.mark.parametrize(("service", "workload"), SERVICES.items())
def test_unchanged_service_is_valid(service: str, workload: str) -> None:
    system = f"tests.support.programs.services:{service}"
    given = {"system": system, "workload": workload, "faults": ("kill", "pause"), **SHORT}
    assert run_seed(given, 1).status == "valid"


def _sampled() -> dict[str, Mutant]:
    return {mutant.name: mutant for path in FILES for mutant in read_mutants(path)[1]}


@pytest.mark.real
@pytest.mark.parametrize("name", SAMPLE)
def test_mutant_is_found(name: str) -> None:
    mutant = _sampled()[name]
    cause, seed = SAMPLE[name]
    given: dict[str, Any] = {"seed": seed, **mutant.given, "time_limit_s": 1.0}
    [search] = in_process(mutant, given, Effort(runs=10, searches=1, shrink_s=0)).searches
    assert search.failure is not None
    assert search.failure.cause == cause


def test_deep_nesting_is_refused(tmp_path: Path) -> None:
    (tmp_path / "mutants.toml").write_text("title = " + "[" * 5000 + "]" * 5000)
    with pytest.raises(PlanError, match="nested too deeply"):
        read_mutants(tmp_path / "mutants.toml")


TEST = """
from pathlib import Path
from stormcellar import Scenario, operation
from shop.stock import taken

class Stock(Scenario):
    @operation
    def take(self):
        assert taken(3) == 2

def test_stock(chaos_run):
    chaos_run(Stock, faults=[], time_limit=0.1, rate=50)
"""
OF_TEST = """
title = "Stock"
test = "tests/test_stock.py::test_stock"
mutants = [
    { name = "broken", file = "shop/stock.py", old = "left - 1", new = "left" },
    { name = "equivalent", file = "shop/stock.py", old = "left - 1", new = "-1 + left" },
]
"""


@pytest.mark.real
@pytest.mark.needs("linux")
def test_mutants_of_pytest_test(shop: Path, capfd: pytest.CaptureFixture[str]) -> None:
    Path("tests").mkdir()
    Path("tests/test_stock.py").write_text(TEST)
    Path("shop/stock.py").write_text("def taken(left):\n    return left - 1\n")
    shop.write_text(OF_TEST)
    assert cli.main(["fuzz", "--mutants", str(shop), "--runs", "2", "--jobs", "1"]) == 1
    rows = [line.split(" | ")[:3] for line in capfd.readouterr().out.splitlines()]
    assert ["| broken", "rules: take", "1"] in rows
    assert ["| equivalent", "not found", "-"] in rows


def test_missing_test_is_refused(shop: Path) -> None:
    shop.write_text('test = "test_none.py::test_it"' + SHOP.format(old="ajar"))
    with pytest.raises(PlanError, match="FILE::NAME"):
        read_mutants(shop)


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
def test_changed_sources_compile(file: Path) -> None:
    for mutant in read_mutants(file)[1]:
        assert compile(mutant.source, mutant.file, "exec")
