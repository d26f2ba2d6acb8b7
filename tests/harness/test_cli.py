"""Exit codes of errors that no arguments can cause. The others are in tests/e2e."""

from __future__ import annotations

import errno
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from stormcellar.checkers.formats import write_jsonl
from stormcellar.harness import cli
from stormcellar.harness.__main__ import main
from stormcellar.harness.commands import list as listing_command
from stormcellar.harness.commands import run_options
from stormcellar.harness.commands.demos.catalog import DEMOS
from stormcellar.harness.one_run.assembly import catalog
from tests.support.histories import history


def failing(monkeypatch: pytest.MonkeyPatch, error: BaseException) -> int:
    """The exit code when a command raises `error`."""

    def listing(*_: object) -> int:
        raise error

    monkeypatch.setattr(listing_command, "run", listing)
    monkeypatch.setattr(cli, "silence_stdout", lambda: None)
    return cli.main(["list"])


def test_exit_code_after_internal_error(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert failing(monkeypatch, ZeroDivisionError("oops")) == 255
    said = capsys.readouterr().err
    assert "ZeroDivisionError: oops" in said
    assert "internal error" in said


def test_output_to_full_device(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    assert failing(monkeypatch, OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))) == 255
    assert capsys.readouterr().err == "harness: the output: No space left on device\n"


def test_ctrl_c_message(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    def listing(*_: object) -> None:
        signal.raise_signal(signal.SIGINT)

    monkeypatch.setattr(listing_command, "run", listing)
    monkeypatch.setattr(sys, "argv", ["harness", "list"])
    assert main() == 255
    assert capsys.readouterr().err == "harness: interrupted\n"


@pytest.mark.real
@pytest.mark.parametrize(
    ("command", "last"), [("harness", "stormcellar.harness.cli"), ("store", "stormcellar.store.cli.main")]
)
def test_ctrl_c_during_imports(command: str, last: str) -> None:
    """As an exception it crashed msgspec while that made a decoder."""
    pressed = (
        "import runpy, signal, sys\n"
        "class Pressed:\n"
        "    def find_spec(self, name, *_):\n"
        f"        if name == {last!r}: signal.raise_signal(signal.SIGINT)\n"
        f"sys.meta_path.insert(0, Pressed())\nrunpy.run_module({command!r}, run_name='__main__')"
    )
    ended = subprocess.run([sys.executable, "-c", pressed], capture_output=True, text=True)
    assert (ended.returncode, ended.stderr) == (-signal.SIGINT, "")


@pytest.mark.real
@pytest.mark.parametrize("words", ["heal", "doctor --cluster ssh"])
def test_ctrl_c_with_silent_host(words: str, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        hosts = tmp_path / "hosts"
        hosts.write_text(f"Host n1\n HostName 127.0.0.1\n Port {listener.getsockname()[1]}\n User someone\n")
        command = [sys.executable, "-m", "harness", *words.split(), "--nodes-file", str(hosts)]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            connection, _ = listener.accept()
            process.send_signal(signal.SIGINT)
            connection.close()
            assert process.stderr is not None
            assert process.stderr.read() == "harness: interrupted\n"
    assert process.returncode == 255


@pytest.mark.real
@pytest.mark.parametrize(
    ("words", "not_needed"),
    [
        ("--version", {"msgspec", "rich", "stormcellar.checkers", "stormcellar.harness.core.plan.plan"}),
        ("--help", {"msgspec", "rich", "stormcellar.checkers", "stormcellar.harness.core.plan.plan"}),
        (
            "check good.jsonl",
            {"rich", "trio", "xml", "multiprocessing", "importlib.metadata", "stormcellar.checkers.ladder"}
            | {"stormcellar.checkers.transactions.check", "stormcellar.harness.core.interfaces.cluster"}
            | {"stormcellar.harness.core.plan.plan", "stormcellar.checkers.linear.fast_paths.queues"},
        ),
        ("check --help", {"trio", "paramiko", "stormcellar.nemesis", "stormcellar.workloads"}),
        (
            "run --help",
            {
                "trio",
                "rich",
                "stormcellar.harness.statements.step",
                "paramiko",
                "cryptography",
                "stormcellar.harness.commands.demos",
                "stormcellar.harness.cluster.doctor",
            },
        ),
    ],
)
def test_command_imports_only_its_needs(
    words: str, not_needed: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for variable in ("GITHUB_ACTIONS", "GITHUB_STEP_SUMMARY"):  # there, `check` reports to GitHub, too
        monkeypatch.delenv(variable, raising=False)
    write_jsonl(history("0(w1 0)w1 1(r 1)r1"), tmp_path / "good.jsonl")
    asks = (
        "import sys\nfrom stormcellar.harness.cli import main\n"
        "try: main(sys.argv[1:])\n"
        "finally: print(*sys.modules, file=sys.stderr)"
    )
    told = subprocess.run(
        [sys.executable, "-c", asks, *words.split()], capture_output=True, text=True, cwd=tmp_path
    )
    imported = set(told.stderr.split())
    assert "stormcellar.harness.cli" in imported
    assert imported & not_needed == set()


@pytest.mark.parametrize(
    "words", [[], *([name] for name in cli.COMMANDS), *(["demo", name] for name in DEMOS)]
)
def test_help_fits_into_100_columns(
    words: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COLUMNS", "100")
    with pytest.raises(SystemExit):
        cli.main([*words, "--help"])
    assert [line for line in capsys.readouterr().out.splitlines() if len(line) > 100] == []


def test_overview_has_each_command_once(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        cli.main(["--help"])
    lines = [line for line in capsys.readouterr().out.splitlines() if line]
    assert [line.split()[0] for line in lines if line.split()[0] in cli.COMMANDS] == list(cli.COMMANDS)
    assert max(map(len, lines)) <= 80


def test_options_name_the_whole_catalog() -> None:
    assert run_options.WORKLOADS.split() == list(catalog.WORKLOADS)
    assert run_options.CLUSTERS.split() == list(catalog.CLUSTERS)


def test_check_takes_option_of_elle(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    write_jsonl(history("0(w1 0)w1 0(w2 0)w2 1(r 1)r1"), tmp_path / "stale.jsonl")
    words = ["check", str(tmp_path / "stale.jsonl"), "--consistency-models"]
    assert [cli.main([*words, model]) for model in ("sequential", "linearizable")] == [0, 1]
    with pytest.raises(SystemExit):
        cli.main([*words, "sequential,causal"])
    assert "--expect" in capsys.readouterr().err
