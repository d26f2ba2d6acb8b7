"""The option `--version`, also in a clone that is not installed."""

from __future__ import annotations

import tomllib
from importlib import metadata
from pathlib import Path

import pytest

from stormcellar import version
from stormcellar.harness import cli
from stormcellar.store.cli import main as kv

PROJECT = tomllib.loads((Path(__file__).resolve().parents[2] / "pyproject.toml").read_text())["project"]


def fail(name: str) -> str:
    raise metadata.PackageNotFoundError(name)


@pytest.mark.parametrize(("command", "main"), [("harness", cli.main), ("kv", kv.main)])
@pytest.mark.parametrize("is_installed", [True, False])
def test_version_of_both_commands(
    command: str,
    main: object,
    is_installed: bool,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    if not is_installed:
        monkeypatch.setattr(metadata, "version", fail)
    with pytest.raises(SystemExit) as ended:
        main(["--version"])  # type: ignore[operator]
    assert ended.value.code == 0
    assert capsys.readouterr().out == f"{command} (stormcellar) {PROJECT['version']}\n"


def test_version_without_project_file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(metadata, "version", fail)
    monkeypatch.setattr(version, "__file__", str(tmp_path / "a" / "b" / "version.py"))
    assert version.version() == "unknown"
