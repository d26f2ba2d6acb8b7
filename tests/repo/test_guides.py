"""The examples of the guides for Django, Flask and FastAPI fail with their planted bugs, and pass without."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from docs.includes import ROOT

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "cc", "postgres", "redis-server"),
]
on_each = pytest.mark.parametrize("guide", ["django", "flask", "fastapi"])
SHORT = """
import pytest

@pytest.fixture
def chaos_run(chaos_run):
    return lambda *arguments, **options: chaos_run(*arguments, **options, {})
"""
"""A conftest.py that adds options to the example's test."""


def follow(guide, folder, conftest, *, is_broken):
    """Runs the guide's command in a copy of its example, and returns the page and the outcome."""
    page = (ROOT / f"docs/how-to/{guide}.md").read_text()
    ((example, variable, bug, words),) = re.findall(r"^    cd (\S+)\n    (\w+)=(\w+) (pytest .*)", page, re.M)
    copy = shutil.copytree(ROOT / example, folder / "example", ignore=shutil.ignore_patterns("runs"))
    (copy / "conftest.py").write_text(conftest)
    env = os.environ | {variable: bug if is_broken else ""}
    command = [sys.executable, "-m", *words.split()]
    return page, subprocess.run(command, cwd=copy, env=env, capture_output=True, text=True, check=False)


@on_each
def test_search_finds_planted_bug(guide, tmp_path):
    page, done = follow(
        guide,
        tmp_path,
        SHORT.format("seed=1, runs=30, jobs=1, keep_going=False, shrink=False"),
        is_broken=True,
    )
    (rule,) = re.findall(r"^```text\n(\w+) ", page, re.M)
    assert done.returncode == 1, done.stdout + done.stderr
    assert re.search(rf"^{rule} (failed|did not come true)", done.stdout, re.M), done.stdout


@on_each
def test_correct_example_passes(guide, tmp_path):
    """Django gets a single run, because each start of its three processes takes seconds."""
    size = "time_limit=6" if guide == "django" else "runs=2, jobs=1, time_limit=4"
    _, done = follow(guide, tmp_path, SHORT.format(f"seed=1, rate=10, {size}"), is_broken=False)
    assert (done.returncode, "1 passed" in done.stdout) == (0, True), done.stdout + done.stderr


AS_JOURNEY = """
import httpx, pytest
from stormcellar import journey

@journey
def sign_up(node, set_up):
    from test_events import Events, post
    client = type("Client", (), {})
    with set_up:
        Events().log_in(node, client, 0)
    post(client.http, "/events/1/").raise_for_status()

@pytest.fixture
def chaos_run(chaos_run):
    return lambda site, *_, **__: chaos_run(site, sign_up, seed=1, skip_aims=["steps", "twins"])
"""


def test_journey_finds_early_task(tmp_path):
    _, done = follow("django", tmp_path, AS_JOURNEY, is_broken=True)
    assert "  race: events_signup.confirmed, missing row in mail" in done.stdout, done.stdout + done.stderr
