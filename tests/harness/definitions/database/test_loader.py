"""Loading a user's system: a `System`, and the `Database` of docs/how-to/systems.md."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from stormcellar.harness.cli import main
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.plan.plan import Plan, PlanError, replay_command
from stormcellar.harness.definitions.database.base import Daemon, Site, TellsTime
from stormcellar.harness.definitions.database.loader import on_hosts
from stormcellar.harness.definitions.database.lookup import create

ROOT = Path(__file__).parents[4]
EXAMPLE = ROOT / "examples/registers"
SYSTEM = ROOT / "tests/support/registers"
"""A server, and its description as a `System`."""


def load(name):
    return on_hosts(name, create(name))


ODD = """
import trio
from registers import Registers

class Text(Registers):
    port = "7300"

class Raises(Registers):
    @property
    def name(self):
        raise KeyError("name")

class Odd(Registers):
    async def setup(self, site, sites): raise KeyError("a\\nb")
    def daemons(self, site): return ("python3",)
    def data(self, site): return None
    async def serves(self, site): raise OSError("no")
    async def roles(self, sites, running): return {"first": "n1"}
    def logs(self, site): return "/log"
    async def teardown(self, site): await trio.sleep(-1)
"""
"""Systems that violate the protocol."""


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory with the files of `SYSTEM`, from which the harness is started."""
    for file in SYSTEM.iterdir():
        (tmp_path / file.name).write_text(file.read_text())
    (tmp_path / "broken.py").write_text("def half(\n")
    (tmp_path / "ends.py").write_text("import sys\nsys.exit(0)\n")
    (tmp_path / "odd.py").write_text(ODD)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    for module in ("registers", "odd", "clocked"):
        monkeypatch.delitem(sys.modules, module, raising=False)
    return tmp_path


def test_load_system(here: Path) -> None:
    found = load("registers:Registers")
    assert (found.port, found.role_names) == (7300, ("first", "other"))
    site = cast(Site, SimpleNamespace(node="n1", home="/srv/n1", address="192.0.2.1"))
    found._made.first = "192.0.2.1"  # type: ignore[attr-defined]
    argv = ("python3", "/srv/n1/server.py", "192.0.2.1", "7300", "192.0.2.1", "/srv/n1/data/values")
    assert found.daemons(site) == (Daemon("server", argv, "/srv/n1/log"),)
    assert (found.data(site), found.logs(site)) == ("/srv/n1/data", ("/srv/n1/log",))
    sites = [site, cast(Site, SimpleNamespace(node="n2"))]
    roles = trio.run(found.roles, sites, ["n1"])
    assert roles == {"first": ("n1",), "other": ("n2",)}


def test_errors_of_system_name_place(
    here: Path,
) -> None:
    odd = load("odd:Odd")
    site = cast(Site, SimpleNamespace(node="n1"))
    told = {}
    for part in ("setup", "daemons", "data", "serves", "roles", "logs", "teardown"):

        async def ask(part: str = part) -> None:
            extra: list[Any] = {"setup": [[]], "roles": [[]]}.get(part, [])
            answer = getattr(odd, part)(site, *extra)
            if not isinstance(answer, (str, tuple)):
                await answer

        with pytest.raises(ClusterError, match=f"^odd:Odd failed in {part}: ") as broken:
            trio.run(ask)
        told[part] = str(broken.value).partition(": ")[2]
    assert told == {
        "setup": "KeyError: 'a\\nb' (odd.py, line 14)",
        "daemons": "ValidationError: Expected `object`, got `str` - at `$[0]`",
        "data": "ValidationError: Expected `str`, got `null`",
        "serves": "OSError: no (odd.py, line 17)",
        "roles": "ValidationError: Expected `array`, got `str` - at `$[...]`",
        "logs": "ValidationError: Expected `array`, got `str`",
        "teardown": "ValueError: `seconds` must be non-negative (odd.py, line 20)",
    }


@pytest.mark.parametrize(
    ("answer", "told"),
    [
        ("return 1.7e9", 1.7e9),
        ("return None", None),
        ("raise Lost('late')", None),
        ("return 1.7e12", "ValueError: 1700000000000.0 is not a time in seconds since 1970"),
        ("return float('nan')", "ValueError: nan is not a time"),
        ("return 'noon'", "TypeError: "),
        ("return {}['date']", "KeyError: 'date' (clocked.py, line 5)"),
    ],
)
def test_system_with_time(here: Path, answer: str, told: float | str | None) -> None:
    lines = [
        "from stormcellar.harness.core.interfaces.cluster import Lost",
        "from registers import Registers",
        "class Clocked(Registers):",
    ]
    text = "\n".join([*lines, "    async def time(self, site):", f"        {answer}"])
    (here / "clocked.py").write_text(text)
    clocked = load("clocked:Clocked")
    assert isinstance(clocked, TellsTime)
    site = cast(Site, SimpleNamespace(node="n1"))
    if isinstance(told, str):
        with pytest.raises(ClusterError, match=re.escape(f"clocked:Clocked failed in time: {told}")):
            trio.run(clocked.time, site)
    else:
        assert trio.run(clocked.time, site) == told


def test_system_without_time(here: Path) -> None:
    found = load("registers:Registers")
    assert isinstance(found, TellsTime)
    assert trio.run(found.time, cast(Site, None)) is None


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("registers:Session", "registers:Session cannot be created: TypeError: "),
        ("odd:Raises", "odd:Raises cannot be created: KeyError: 'name' (odd.py, line 11)"),
        ("odd:Text", "Expected `int`, got `str` - at `$.port`"),
        ("builtins:object", "it lacks name, role_names, "),
    ],
)
def test_load_invalid_system(here: Path, name: str, said: str) -> None:
    with pytest.raises(PlanError, match=re.escape(said)):
        load(name)


def test_rerun_with_another_system() -> None:
    assert "--cluster netns --system a:B " in replay_command(Plan(cluster="netns", system="a:B"))


@pytest.mark.real
@pytest.mark.needs("root", "sshd")
@pytest.mark.parametrize("described_as", ["system", "database"])
def test_system_leads_to_verdict(described_as: str, here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """For a broken server, which needs the most steps. The run is analyzed again without the description."""
    if described_as == "database":
        shutil.copytree(EXAMPLE, here, dirs_exist_ok=True)
    server = here / "server.py"
    sound = server.read_text()
    server.write_text(re.sub(r".*(log\.flush|os\.fsync).*\n", "", sound))
    assert sound.count("\n") - server.read_text().count("\n") == 2
    words = "run --cluster netns --nodes 2 --system registers:Registers --faults kill:all --fault-interval 1"
    until = ("--time-limit", "30", "--stop-on-violation")
    assert main([*words.split(), *until, "--seed", "1", "--quiet"]) == 1
    assert "availability" not in capsys.readouterr().out
    (run,) = (here / "runs/register").iterdir()
    assert (run / "nodes/n1.log").exists()
    (here / "registers.py").unlink()
    assert main(["analyze", str(run)]) == 1


@pytest.mark.real
def test_example_in_simulator(here: Path) -> None:
    """Its server has threads, which stop each other also while they import modules."""
    shutil.copytree(EXAMPLE, here, dirs_exist_ok=True)
    words = "run --cluster sim --system registers:Registers --seed 1 --time-limit 1 --rate 50 --quiet"
    assert main(words.split()) == 0


STATIC = """
#include <time.h>
#include <unistd.h>
int main(int argc, char **argv)
{
    if (fork() == 0) return execvp(argv[1], argv + 1);
    for (;; usleep(10000)) time(NULL);
}
"""
"""A program that the clock library does not reach, and that starts the server."""

CLOCKED = """
from dataclasses import replace
from registers import Registers

class Clocked(Registers):
    def daemons(self, site):
        (server,) = super().daemons(site)
        return (replace(server, argv=({before!r}, *server.argv)),)
"""


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.needs("root", "sshd", "cc")
@pytest.mark.parametrize(("before", "status"), [("env", 0), ("static", 3)])
def test_clock_fault_and_its_verdict(here: Path, before: str, status: int) -> None:
    server = here / "server.py"
    asks = server.read_text().replace(
        "def answer(asked):\n", "def answer(asked):\n    __import__('time').time()\n"
    )
    server.write_text(asks)
    if before == "static":
        before = str(here / "static")
        subprocess.run(["cc", "-static", "-x", "c", "-", "-o", before], input=STATIC, text=True, check=True)
    (here / "clocked.py").write_text(CLOCKED.format(before=before))
    words = "run --cluster netns --nodes 1 --system clocked:Clocked --faults clock:all=+3600000 --quiet"
    assert main([*words.split(), "--fault-interval", "1", "--time-limit", "5", "--rate", "40"]) == status
