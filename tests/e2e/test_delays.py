"""The fault `delay` and the coverage of functions, on compiled servers."""

import json

import pytest

from stormcellar import fault
from stormcellar.harness.cluster import server_code
from stormcellar.harness.hosts.agent.tracing import delays
from tests.support.command import call_harness
from tests.support.diary import DIARY, Diary
from tests.support.tickets import FOLDER, TICKETS, builds, built, line_of_window

pytestmark = [pytest.mark.real, pytest.mark.needs("x86-64", "cc")]


def harness(folder, verb, build, *words):
    system = ("--system", TICKETS, "--set", f"program={built(build, folder)}")
    return call_harness(folder, verb, *system, "--seed", "1", *words)


def run(folder, build, *words, situation="delay:short"):
    timing = ("--fault-interval", "3", "--time-limit", "0.1")
    return harness(folder, "run", build, "--situation", situation, *timing, *words)


def holds(folder):
    (history,) = folder.glob("runs/*/2*/history.jsonl")
    values = [json.loads(line).get("value") for line in history.read_text().splitlines()]
    return [hold for value in values if isinstance(value, dict) for hold in value.get("holds", ())]


@pytest.mark.parametrize("build", builds("c-stripped", "c++", "go", "rust"))
@pytest.mark.parametrize(("flaw", "code"), [("racy", 1), ("correct", 0)])
def test_delay_shows_only_the_race(build, flaw, code, tmp_path):
    done = run(tmp_path, build, "--set", f"flaw={flaw}")
    assert done.returncode == code, done.stdout + done.stderr
    assert ("a thread was held at" in done.stdout) == bool(code)
    for report in tmp_path.glob("runs/*/2*/finding/report.md"):
        assert ("GOGC=400" in report.read_text()) == (build == "go")


@pytest.mark.parametrize(("flaw", "code"), [("racy", 1), ("correct", 0)])
def test_forked_workers_are_delayed(flaw, code, tmp_path):
    situation = "reset during delay:short"  # so that workers are born while there are breakpoints
    done = run(tmp_path, "c", "--set", f"flaw={flaw}", "--set", "workers=forks", situation=situation)
    assert done.returncode == code, done.stdout + done.stderr
    assert any(place.startswith("next_ticket:") for _, place, *_ in holds(tmp_path))


def test_holds_resume_once_node_serves(tmp_path):
    run(tmp_path, "c", situation="kill during delay:short")
    (history,) = tmp_path.glob("runs/*/2*/history.jsonl")
    started_s = (
        next(op["time"] for op in map(json.loads, history.read_text().splitlines()) if op["f"] == "start")
        / 1e9
    )
    later = {place for _, place, _, at_s, *_ in holds(tmp_path) if at_s > started_s}
    listens_at = (FOLDER / "server.c").read_text().partition("listen(")[0].count("\n") + 1
    assert later
    assert later.isdisjoint(f"main:{line}" for line in range(listens_at + 1))


def test_own_trap_reaches_the_server(tmp_path):
    done = run(tmp_path, "c", "--set", "flaw=traps")
    assert done.returncode == 1
    assert "Trace/breakpoint trap" in next(tmp_path.glob("runs/*/2*/nodes/n1.log")).read_text()


@pytest.mark.needs("go")
def test_collector_ends_long_holds(tmp_path):
    done = run(tmp_path, "go", "--set", "flaw=collects", situation="delay:long=main.next_ticket")
    assert done.returncode == 0, done.stdout
    assert min(held_s for *_, held_s, _ in holds(tmp_path)) < delays.LONG_S[0]


@pytest.mark.needs("root", "sshd", "iptables")
def test_program_is_fetched_from_host(tmp_path, monkeypatch):
    read_code = server_code.read_code
    monkeypatch.setattr(server_code, "cached_table", lambda _: None)
    monkeypatch.setattr(
        server_code, "read_code", lambda path: None if path.endswith("tickets") else read_code(path)
    )
    done = run(tmp_path, "c", "--cluster", "netns", "--set", "flaw=racy")
    assert done.returncode == 1, done.stdout + done.stderr
    assert f"next_ticket:{line_of_window('c')}" in [place for _, place, *_ in holds(tmp_path)]


@pytest.mark.parametrize(
    ("place", "reason"), [("never_called", "no thread has reached"), ("typo", "no function typo")]
)
def test_unreached_place_is_not_green(place, reason, tmp_path):
    done = run(tmp_path, "c", situation=f"delay:short={place}")
    assert done.returncode == 3
    assert reason in done.stdout


def test_search_lists_unreached_code(tmp_path):
    done = harness(tmp_path, "fuzz", "c", "--situation", "delay:short", "--time-limit", "0.1", "--runs", "1")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "75% of the 4 functions in tickets ran" in done.stdout
    assert "never_called" in next(tmp_path.glob("runs/fuzz/*/report.html")).read_text()


@pytest.mark.parametrize("verb", ["run", "fuzz"])
def test_python_server_is_refused(verb, tmp_path):
    done = call_harness(tmp_path, verb, "--system", DIARY, "--cluster", "local", "--faults", "delay")
    assert done.returncode not in (0, 1)
    assert "it is Python" in done.stdout + done.stderr


class WithOwnDelay(Diary):
    @fault
    def delay(self, node):
        return "delayed"


def test_own_fault_keeps_the_name(tmp_path):
    options = ("--cluster", "local", "--situation", "delay", "--time-limit", "0.1", "--fault-interval", "0.4")
    done = call_harness(tmp_path, "run", "--system", "tests.e2e.test_delays:WithOwnDelay", *options)
    assert done.returncode == 0, done.stdout + done.stderr
