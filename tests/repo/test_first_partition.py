"""Follows the tutorial "Your first partition" with the commands that it prints, up to the virtual
machines."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from docs.includes import ROOT

pytestmark = [pytest.mark.real, pytest.mark.slow]
SHORT_SEARCH = " --runs 1 --jobs 1 --seed 1 --time-limit 15"


def between(manual, first_heading, next_heading):
    page = (manual / "docs/tutorial/first-partition.md").read_text()
    return page[page.index(f"\n## {first_heading}\n") : page.index(f"\n## {next_heading}\n")]


def commands(text):
    return re.findall(r"^    ((?:harness|cp) .*)", text, re.MULTILINE)


def blocks(text, language):
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def paste(command, folder, exit_code):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    env = {**os.environ, "PATH": path, "COLUMNS": "80", "PYTHONIOENCODING": "utf-8"}
    done = subprocess.run(
        ["sh", "-c", command], cwd=folder, env=env, capture_output=True, encoding="utf-8", check=False
    )
    assert done.returncode == exit_code, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


def test_store_prints_what_is_shown(manual, tmp_path):
    text = between(manual, "Partition the store", "Describe a real server")
    for command, shown, exit_code in zip(commands(text), blocks(text, "text"), [1, 1, 0], strict=True):
        printed = [line.rstrip() for line in paste(command, tmp_path, exit_code).splitlines()]
        if manual == ROOT:
            assert [line for line in shown.splitlines() if line and line not in printed] == [], command
        if "--level one" in command:
            assert "show in the timeline" in (tmp_path / "runs/latest/report.html").read_text()


@pytest.mark.needs("linux", "etcd")
def test_etcd_is_described_and_searched(manual, tmp_path):
    text = between(manual, "Describe a real server", "Repeat it on virtual machines")
    (description,) = blocks(text, "python")
    (tmp_path / "my_etcd.py").write_text(description)
    run, keep, search = commands(text)

    assert "not linearizable" in paste(run, tmp_path, 1)
    paste(keep, tmp_path, 0)
    assert (tmp_path / "stale-read/plan.json").exists()
    assert "1 run, 1 valid; 1 round; the search is valid; see " in paste(search + SHORT_SEARCH, tmp_path, 0)
