"""Each kind of aimed try finds its bug, and a restore causes no false alarm."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from stormcellar import Refused, Scenario, invariant, operation, run
from stormcellar.harness.api.search import OwnRun, RecordedSearch
from stormcellar.harness.search.aim.attempts import PARTS
from stormcellar.harness.search.fuzz.search import RandomRuns
from tests.support.box_office import (
    MARKS,
    Purchases,
    Sales,
    SalesAndSeats,
    box_office,
    post,
    report,
    without_worker,
)

pytestmark = [*MARKS, pytest.mark.usefixtures("shared_imports")]
SEARCH = {"cluster": "sim", "jobs": 1, "runs": 12, "keep_going": False}


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def no_random_runs(monkeypatch):
    """One short run stands in for them, so that only aimed tries can fail."""

    def short_run(self, tries):
        return self._examiner.record(replace(self._own, faults=(), time_limit_s=0.2, rate=30.0), True)

    monkeypatch.setattr(RandomRuns, "propose", lambda self: None)
    monkeypatch.setattr(OwnRun, "_play", short_run)
    monkeypatch.setattr(RecordedSearch, "_of_random_runs", lambda self, random: self._own_run.result)


def only(*parts):
    return [part for part in PARTS if part not in parts]


def sizes(result):
    invoked = [op for op in result.history if op.type == "invoke" and not op.final]
    return sum(op.process != "nemesis" for op in invoked), [entry.fault for entry in result.ledger]


@pytest.mark.parametrize(
    ("bug", "scenario", "part", "rule", "size"),
    [
        ("crossed", SalesAndSeats, "holds", "seats_add_up", (2, [])),
        ("early", Sales, "holds", "each_ticket_is_complete", (1, [])),
        ("lease", Sales, "holds", "seats_add_up", (2, ["slow"])),
        ("half", Sales, "steps", "each_ticket_is_complete", (1, ["kill"])),
    ],
)
@pytest.mark.usefixtures("no_random_runs")
def test_part_finds_its_bug(bug, scenario, part, rule, size):
    result = run(box_office(bug), scenario, **SEARCH | {"runs": 30}, seed=1, skip_aims=only(part))
    assert result.cause.kinds == (rule,), result.text
    assert sizes(result.smallest) == size
    assert "box_office.py:" in result.text


@pytest.mark.usefixtures("no_random_runs")
def test_idle_time_lets_timers_fire():
    result = run(box_office("sweep"), Sales, **SEARCH, seed=1, skip_aims=only("idle"), shrink=False)
    assert result.cause.kinds == ("each_ticket_is_complete",), result.text


@pytest.mark.usefixtures("no_random_runs")
def test_pass_names_its_coverage():
    result = run(box_office(), Sales, **SEARCH | {"runs": 40}, seed=1, skip_aims=["variations"])
    assert result.valid, result.text
    covered = re.search(
        r"(\d+) of (\d+) conflicting pairs.* (\d+) of (\d+) failures", "\n".join(result.notes)
    )
    assert covered[1] == covered[2]
    assert covered[3] == covered[4] != "0"


@pytest.mark.usefixtures("no_random_runs")
def test_memory_is_no_false_alarm():
    """After a restore, the service skips the tickets that it remembers, and so would break the rule."""
    result = run(box_office("memory"), Sales, **SEARCH | {"runs": 5}, seed=1)
    assert result.valid, result.text


@pytest.mark.usefixtures("no_random_runs")
def test_next_command_continues():
    def covered():
        result = run(box_office(), Sales, **SEARCH | {"runs": 3}, skip_aims=only("steps"))
        notes = "\n".join(result.notes)
        return int(re.search(r"(\d+) of \d+ failures", notes)[1]), notes

    first, notes = covered()
    assert "s more" in notes
    second, notes = covered()
    assert second > first, notes
    assert "earlier commands" in notes


@pytest.mark.usefixtures("no_random_runs")
def test_race_outlives_its_script():
    """Twins find the race, and the next search tries it first. Once its script no longer fits the code, a
    replay still finds the race nearby, and a search that passes says why it keeps the failure."""
    options = SEARCH | {"skip_aims": only("twins")}
    found = run(without_worker("race"), Purchases, **options)
    assert (found.status, found.cause.kinds) == ("invalid", ("seats_add_up",)), found.text
    assert sizes(found.smallest) == (2, [])
    assert "box_office.py:" in found.text
    assert "tried first" in run(without_worker("race"), Purchases, **options, shrink=False).text

    schedule = found.path / "schedule.jsonl"
    schedule.write_text(schedule.read_text().replace("UPDATE shows", "UPDATE renamed"))
    result = run(without_worker("race"), Purchases, plan=found.path)
    assert result.cause.kinds == ("seats_add_up",), result.text

    kept = next(Path("runs/failures").glob("*/schedule.jsonl"))
    kept.write_text(kept.read_text().replace('"shape":"', '"shape":"another '))
    assert "could not be tried exactly" in run(without_worker(), Purchases, **options | {"runs": 1}).text
    assert kept.exists()


@pytest.mark.usefixtures("no_random_runs")
def test_accepted_failure_hides_no_other():
    options = SEARCH | {"seed": 1, "skip_aims": only("twins"), "runs": 3}
    result = run(box_office("race"), Sales, **options, accept=["seats_add_up"], allow_errors=["500"])
    assert result.valid, result.text
    assert "accepted by 'seats_add_up'" in result.text
    other = run(box_office("race"), Sales, **options, accept=["each_ticket_is_complete"], shrink=False)
    assert (other.status, other.cause.kinds) == ("invalid", ("seats_add_up",)), other.text


class SingleUse(Scenario):
    """Relies on each result being used once, as it is in random runs."""

    @operation
    def choose(self, id):
        return f"show{id}"

    @operation(show=choose)
    def buy(self, node, id, show):
        post(node, f"/buy/{show}/{id}")

    @invariant
    def one_ticket_for_each_show(self, node):
        shows = list(report(node)["tickets"].values())
        assert len(shows) == len(set(shows))


@pytest.mark.usefixtures("no_random_runs")
def test_result_used_twice_is_excused():
    result = run(without_worker(), SingleUse, **SEARCH | {"runs": 4}, seed=1, skip_aims=only("twins"))
    assert result.valid, result.text
    assert "buy got the same result twice" in result.text


class Crowded(Sales):
    @operation(retry=True)
    def buy(self, node, id):
        if (status := post(node, f"/buy/show{int(id) // 4}/{id}")) != 200:
            raise Refused("sold out") if status == 409 else ConnectionError(status)


@pytest.mark.parametrize(
    ("bug", "faults", "size"), [("race", [], (2, [])), ("half", ["reset:request=0.1@db"], (1, ["reset"]))]
)
def test_random_run_shrinks_as_a_script(bug, faults, size):
    load = (
        {"time_limit": 1.5, "rate": 50, "fault_interval": 0.2, "runs": 30, "jobs": 1, "skip_aims": only()}
        if faults
        else {"time_limit": 0.01, "min_operations": 20, "rate": 2000}
    )
    result = run(box_office(bug), Crowded, cluster="sim", seed=1, faults=faults, **load, shrink=True)
    assert result.smallest, result.text
    assert sizes(result.smallest) == size, result.text
    assert '"turn"' in (result.smallest.path / "schedule.jsonl").read_text()
