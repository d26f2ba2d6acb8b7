"""The imports of `kv`."""

from __future__ import annotations

import argparse
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from stormcellar.store.cli.commands import COMMANDS, Parser

RUN = """
import sys
sys.modules["rocksdict"] = None
from stormcellar.store.__main__ import main
sys.exit(main())
"""


def imported_by(code: str) -> set[str]:
    done = subprocess.run(
        [sys.executable, "-c", f"import sys\n{code}\nprint(*sys.modules)"],
        capture_output=True,
        text=True,
        check=True,
    )
    return set(done.stdout.splitlines()[-1].split())


@pytest.mark.real
def test_node_command_imports() -> None:
    others = {"cryptography", "prometheus_client", "stormcellar.store.bench", "stormcellar.store.cli.data"}
    assert imported_by("import stormcellar.store.cli.main, stormcellar.store.node_process") & others == set()


@pytest.mark.real
@pytest.mark.parametrize("words", [["get", "k"], ["status"], ["ring"], ["scan"]])
def test_client_commands_import_no_node(words: list[str]) -> None:
    at = ["--node", "127.0.0.1:1", "--timeout", "0.1"]
    code = f"from stormcellar.store.__main__ import main\nmain({words + at})"
    not_needed = {
        "rocksdict",
        "rich",
        "cryptography",
        "stormcellar.store.config",
        "stormcellar.store.core.replica",
    }
    assert imported_by(code) & not_needed == set()


@pytest.mark.real
def test_help_imports_no_client() -> None:
    code = "from stormcellar.store.__main__ import main\ntry: main(['--help'])\nexcept SystemExit: pass"
    assert imported_by(code) & {"trio", "stormcellar.store.client"} == set()


def test_commands_are_those_of_their_modules() -> None:
    modules = {
        name: import_module(f"stormcellar.store.cli.{found.module}") for name, found in COMMANDS.items()
    }
    for module in set(modules.values()):
        parsers = argparse.ArgumentParser().add_subparsers(parser_class=Parser)
        module.add_commands(parsers, "")
        assert {*parsers.choices} == {name for name in COMMANDS if modules[name] is module}


@pytest.mark.real
def test_node_without_storage_engine(tmp_path: Path) -> None:
    subprocess.run(
        [sys.executable, "-m", "stormcellar.store", "cluster", "init", "lab", "--nodes", "1"],
        cwd=tmp_path,
        check=True,
    )
    (config,) = tmp_path.glob("lab/*.toml")
    done = subprocess.run(
        [sys.executable, "-c", RUN, "node", "--config", str(config)],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert "rocksdict" in done.stderr
    assert "Traceback" not in done.stderr
