"""The advice for installing a library."""

from __future__ import annotations

import sys
import tomllib
from pathlib import Path

import pytest

from stormcellar import install_command as module
from stormcellar.install_command import EXTRAS, install_command

ROOT = Path(__file__).resolve().parents[1]


@pytest.mark.parametrize(
    ("file", "has_pip", "programs", "command"),
    [
        ("pyvenv.cfg", True, ("uv", "pipx"), "/my/python -m pip install"),
        ("uv-receipt.toml", False, ("uv",), "uv pip install --python /my/python"),
        ("pipx_metadata.json", False, ("uv", "pipx"), "pipx inject stormcellar"),
        ("pipx_metadata.json", True, ("pipx",), "/my/python -m pip install"),
    ],
)
def test_command_fits_the_environment(file, has_pip, programs, command, tmp_path, monkeypatch):
    (tmp_path / "stormcellar").mkdir()
    (tmp_path / "stormcellar" / file).touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "stormcellar"))
    monkeypatch.setattr(sys, "executable", "/my/python")
    monkeypatch.setattr(module, "find_spec", lambda name: has_pip)
    monkeypatch.setattr(module, "which", lambda name: name in programs)
    assert install_command(["redis>=5"]) == f"{command} 'redis>=5'"


def test_extras_match_the_project():
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    assert {name: tuple(declared[name]) for name in EXTRAS} == EXTRAS
