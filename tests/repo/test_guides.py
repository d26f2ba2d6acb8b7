"""The README's commands print what it shows. The examples of the guides for Django, Flask and FastAPI fail
with their planted bugs, and pass without."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from docs.includes import ROOT
from tests.support.snapshots import assert_snapshot

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "cc", "postgres", "redis-server"),
]
SCENARIOS = {
    "django": ("test_events.py", "each_sign_up_is_confirmed"),
    "flask": ("test_seats.py", "no_seat_is_booked_twice"),
    "fastapi": ("test_invoices.py", "each_invoice_is_charged_once"),
}
"""The file with each example's scenario, and the rule that its bug breaks."""
SHORT = """
import pytest

@pytest.fixture
def chaos_run(chaos_run):
    return lambda *arguments, **options: chaos_run(*arguments, **options, seed=1, {})
"""
"""A conftest.py that adds options to the example's test."""


def copy_of(example, folder):
    return shutil.copytree(ROOT / example, folder / "example", ignore=shutil.ignore_patterns("runs"))


def call(command, folder, **variables):
    program, *arguments = command.split()
    words = [Path(sys.executable).with_name(program), *arguments]
    path = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
    env = os.environ | {"COLUMNS": "110", "PATH": path} | variables
    return subprocess.run(words, cwd=folder, env=env, capture_output=True, text=True, check=False)


def follow(guide, folder, options="", *, is_broken, file="test_journey.py"):
    """Runs the guide's command in a copy of its example, and returns its section and the outcome."""
    sections = (ROOT / "docs/how-to/frameworks.md").read_text().split("\n## ")
    (page,) = [section for section in sections if section.lower().startswith(f"{guide}\n")]
    ((example, variable, bug, command),) = re.findall(
        r"^    cd (\S+)\n    (\w+)=(\w+) (pytest .*)", page, re.M
    )
    copy = copy_of(example, folder)
    (copy / "conftest.py").write_text(SHORT.format(options))
    return page, call(command.replace("test_journey.py", file), copy, **{variable: bug if is_broken else ""})


def without_figures(text):
    return re.sub(r"\d[\d,.]*", "N", " ".join(text.split()))


def test_readme_shows_real_run(tmp_path):
    """`make run` calls `harness run`, which chooses a seed."""
    (block,) = re.findall(
        r"^```console\n\$ make run.*?\n(.*?)^```", (ROOT / "README.md").read_text(), re.M | re.S
    )
    (seed,) = re.findall(r"seed +(\d+)", block)
    done = call(f"harness run --seed {seed}", tmp_path)
    printed = without_figures(done.stdout)
    missing = [line for line in block.splitlines() if without_figures(line) not in printed]
    assert (done.returncode, missing) == (0, []), done.stdout + done.stderr


@pytest.mark.needs("redis-sentinel")
def test_readme_shows_lost_writes(tmp_path):
    block = re.search(
        r"^```console\n\$ (harness run .*?)\n(.*?)^```", (ROOT / "README.md").read_text(), re.M | re.S
    )
    done = call(block[1], copy_of("examples/failover", tmp_path))
    printed = without_figures(done.stdout)
    missing = [line for line in block[2].splitlines() if without_figures(line) not in printed]
    assert (done.returncode, missing) == (1, []), done.stdout + done.stderr


def test_race_is_found_and_accepted(tmp_path):
    """The README and the guide show these runs. Only the first one searches."""
    desk = copy_of("examples/django_desk", tmp_path)
    for snapshot, command, code in (
        ("failing", "harness races pytest", 1),
        ("accepting", "harness races pytest --races-accept", 0),
        ("accepted", "harness races pytest", 0),
    ):
        done = call(command, desk)
        assert done.returncode == code, done.stdout + done.stderr
        assert_snapshot(snapshot, done.stdout + done.stderr)


@pytest.mark.parametrize("guide", SCENARIOS)
def test_journey_finds_planted_bug(guide, tmp_path):
    """Only FastAPI's example has a second finding to wait for."""
    page, done = follow(guide, tmp_path, f"keep_going={guide == 'fastapi'}, shrink=False", is_broken=True)
    (findings,) = re.findall(r"^to accept a finding.*\n(?:  .*\n)+", page, re.M)
    assert (done.returncode, findings in done.stdout) == (1, True), done.stdout + done.stderr


@pytest.mark.parametrize("guide", SCENARIOS)
def test_correct_journey_passes(guide, tmp_path):
    _, done = follow(guide, tmp_path, is_broken=False)
    assert (done.returncode, "1 passed" in done.stdout) == (0, True), done.stdout + done.stderr


@pytest.mark.parametrize("guide", SCENARIOS)
def test_search_finds_planted_bug(guide, tmp_path):
    file, rule = SCENARIOS[guide]
    _, done = follow(
        guide, tmp_path, "runs=30, jobs=1, keep_going=False, shrink=False", is_broken=True, file=file
    )
    assert done.returncode == 1, done.stdout + done.stderr
    assert re.search(rf"^{rule} (failed|did not come true)", done.stdout, re.M), done.stdout


@pytest.mark.parametrize("guide", SCENARIOS)
def test_correct_example_passes(guide, tmp_path):
    """Django gets a single run, because each start of its three processes takes seconds."""
    size = "time_limit=6" if guide == "django" else "runs=2, jobs=1, time_limit=4"
    _, done = follow(guide, tmp_path, f"rate=10, {size}", is_broken=False, file=SCENARIOS[guide][0])
    assert (done.returncode, "1 passed" in done.stdout) == (0, True), done.stdout + done.stderr
