"""The script of each kind of symptom, on each kind of release that a bisection may meet."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest

from stormcellar.harness.search import examination
from stormcellar.harness.servers.reproducer.isolation import isolated
from tests.support.command import eventually
from tests.support.crates import on_release, release

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "root")]

COMMANDS = "run --workload dumps --writers 0 --time-limit 0.1 --faults none"
COMMANDS_AND_KILL = "run --workload dumps --writers 0 --time-limit 0.1 --situation kill:all"
KILL = "run --rate 30 --time-limit 0.1 --situation kill:all"
SWEEP = "fuzz --sweep only --faults step:crash-before --runs 1 --jobs 1 --recovery-limit 1"
PASSED, FAILED, CANNOT_TELL = 0, 1, 125


class Symptom(NamedTuple):
    """The flaw that a `command` finds, with the title's end, and another flaw that resembles it."""

    flaw: str
    command: str
    title: str
    other_flaw: str
    with_other_flaw: int = CANNOT_TELL
    hang: str = "copy-hangs add-hangs"


SYMPTOMS = {
    "signal": Symptom("copy-segfaults", COMMANDS, "the server crashes", "put-segfaults"),
    "panic": Symptom("copy-panics-in-cache", COMMANDS, "crashes in cache.go", "copy-panics-in-index"),
    "logged error": Symptom("copy-logs-overflow", COMMANDS, "in crates.c", "copy-logs-shift", PASSED),
    "internal error": Symptom("copy-corrupts-cache", COMMANDS, "error", "copy-corrupts-index", PASSED),
    "changed dump": Symptom("forgets", COMMANDS_AND_KILL, "after a kill", "restart-segfaults"),
    "lost element": Symptom("forgets", KILL, "lost after a kill", "drops", hang="read-hangs"),
    "exit": Symptom("restart-exits", SWEEP, "a kill (the manifest is missing)", "restart-gives-up"),
    "exit after a failpoint": Symptom(
        "unlinks-manifest", SWEEP, "recovery (the manifest is missing)", "restart-exits"
    ),
    "outage": Symptom(
        "unlinks-manifest repair-hangs", SWEEP, "serving after a crash in the recovery", "restart-hangs"
    ),
}


def script_of(folder, symptom):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(examination, "FOLLOWED_MAX", 0)  # repetitions only cost time here
        patch.setenv("RECOVERY_S", "3")
        done = on_release(folder, symptom.flaw, *symptom.command.split())
    assert done.returncode == 1, done.stdout + done.stderr
    return min(folder.glob("runs/*/2*/finding*/**/reproduce.sh"))


def without_us(folder, **limits):
    (folder / "tmp").mkdir(exist_ok=True)
    return {"PATH": f"{folder}:{os.defpath}", "TMPDIR": f"{folder}/tmp", **limits}


@pytest.mark.needs("strace")
@pytest.mark.parametrize("name", SYMPTOMS)
def test_script_only_judges_its_bug(tmp_path, name):
    symptom = SYMPTOMS[name]
    script = script_of(tmp_path / "original", symptom)
    report = script.with_name("report.md").read_text()
    assert report.partition("\n")[0].replace("\\", "").endswith(symptom.title), report
    assert "harness replay" not in script.read_text(), report
    releases = {
        "has the bug": (symptom.flaw, FAILED),
        "is fixed": ("", PASSED),
        "has another bug": (symptom.other_flaw, symptom.with_other_flaw),
        "does not start": ("start-segfaults", CANNOT_TELL),
        "refuses everything": ("refuses", CANNOT_TELL),
        "hangs": (symptom.hang, CANNOT_TELL),
        "lacks the client": (symptom.flaw, CANNOT_TELL),
    }

    def run(kind):
        folder = tmp_path / kind.replace(" ", "-")
        release(folder, releases[kind][0], has_client=kind != "lacks the client")
        limits = {"REQUEST_S": "1"} if kind == "hangs" else {}
        if releases[kind][1] != PASSED and (name == "outage" or kind == "hangs"):
            limits["RECOVERY_S"] = "3"
        command = isolated([str(script)])  # so that their ports cannot collide
        return subprocess.run(command, env=without_us(folder, **limits), capture_output=True, text=True)

    with ThreadPoolExecutor(3) as threads:
        results = dict(zip(releases, threads.map(run, releases), strict=True))
    wrong = {kind: done.stdout for kind, done in results.items() if done.returncode != releases[kind][1]}
    assert not wrong, script.read_text().partition("# The rest of")[0]


@pytest.fixture(scope="module")
def script(tmp_path_factory):
    return script_of(tmp_path_factory.mktemp("original"), SYMPTOMS["signal"])


@pytest.mark.needs("git")
def test_bisection_skips_other_bugs(script, tmp_path):
    def git(*words):
        identity = ["-c", "user.name=A", "-c", "user.email=a@example.org"]
        environment = without_us(tmp_path, REQUEST_S="3")
        return subprocess.check_output(["git", *identity, *words], env=environment, cwd=tmp_path, text=True)

    git("init", "-q")
    history = [
        "",
        "",
        "put-segfaults",
        "copy-hangs",
        "start-segfaults",
        "",
        "copy-segfaults",
        "copy-segfaults",
    ]
    for number, flaw in enumerate(history):
        release(tmp_path, flaw)
        git("add", "flaws")
        git("commit", "--allow-empty", "-m", f"change {number}")
    git("bisect", "start", "HEAD", f"HEAD~{len(history) - 1}")
    assert "CANNOT TELL" in git("bisect", "run", script)
    assert git("log", "-1", "--format=%s", "bisect/bad") == "change 6\n"


def test_killed_script_leaves_nothing(script, tmp_path):
    def is_running():
        return f"{tmp_path}/tmp" in subprocess.check_output(["ps", "-ewwo", "args"], text=True)

    release(tmp_path, "copy-hangs")
    with subprocess.Popen(["sh", script], env=without_us(tmp_path), cwd=tmp_path, process_group=0) as running:
        eventually(lambda: any(path.stat().st_size for path in tmp_path.glob("tmp/*/nodes/n1/data/journal")))
        os.killpg(running.pid, signal.SIGKILL)
    eventually(lambda: not any((tmp_path / "tmp").iterdir()))
    assert not is_running()
    assert {path.name for path in tmp_path.iterdir()} == {"crates", "crates-cli", "flaws", "tmp"}
