"""A pattern is only named if the failure disappears when its steps are serialized."""

import sys
from pathlib import Path

import pytest

from stormcellar import Postgres, Scenario, Service, invariant, journey, operation, run
from stormcellar.checkers.history import Op
from stormcellar.checkers.notes import PatternTested
from stormcellar.harness.core.interleaving.naming import Named
from stormcellar.harness.core.interleaving.turns import StepName, schedule_text
from stormcellar.harness.one_run.case import SCRIPTED_WORLD
from stormcellar.harness.one_run.draft import Draft
from tests.support.box_office import post

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "cc", "postgres")]
PROGRAM = [sys.executable, str(Path(__file__).parents[3] / "support/programs/races.py")]
SERVICE = Service(
    {"app": [*PROGRAM, "{host}", "{port}"], "db": Postgres()},
    env={"DB": "{db_url}"},
    prepare={"app": [*PROGRAM, "migrate"]},
)
VISIT = StepName("app", "db", "UPDATE visits SET count = ? WHERE id = ?")
PAYMENT = StepName("app", "db", "UPDATE accounts SET sum = sum + ? WHERE id = ?", number=2)
HARMLESS = PatternTested("lost update", "visits", is_cause=False)


@pytest.mark.parametrize(
    ("paths", "held", "notes"),
    [
        (["unique"] * 2, VISIT, [HARMLESS, PatternTested("check then insert", "guests", is_cause=True)]),
        (["limited"] * 2, VISIT, [HARMLESS, PatternTested("write skew", "guests", is_cause=True)]),
        (["12", "21"], PAYMENT, [PatternTested("deadlock", "db", is_cause=True)]),
    ],
)
def test_only_the_cause_is_named(tmp_path, monkeypatch, paths, held, notes):
    class Guests(Scenario):
        @operation
        def send(self, node, id):
            assert post(node, f"/{paths[int(id) % 2]}") == 200

        @invariant
        def has_one_guest(self, node):
            assert post(node, "/check") == 200

    draft = Draft()
    first = draft.start(Op(process=0, f="send", key="0"))
    draft.reach("sent", Named(first, held))
    draft.finish(draft.start(Op(process=1, f="send", key="1")), wait_ns=100_000_000)
    draft.reach("request", Named(first, held))
    draft.finish(first)
    monkeypatch.chdir(tmp_path)
    Path("schedule.jsonl").write_bytes(schedule_text(draft.operations, draft.turns))
    result = run(
        SERVICE, Guests, cluster="sim", schedule="schedule.jsonl", faults=[], world=SCRIPTED_WORLD, seed=1
    )
    assert [note for note in result.typed_notes if isinstance(note, PatternTested)] == notes, result.text
    assert f"{notes[-1].name.capitalize()}: " in result.text
    assert "lost update" not in result.report.read_text()


def test_journey_names_a_stale_read(tmp_path, monkeypatch):
    @journey
    def invite_too_late(node):
        assert [post(node, "/invite"), post(node, "/next")] == [200, 200]

    monkeypatch.chdir(tmp_path)
    result = run(SERVICE, invite_too_late, cluster="sim", seed=1, skip_aims=["steps"], keep_going=False)
    assert "Stale read: " in result.text, result.text
    assert "a stale read of accounts (id = 1)" in " ".join(result.text.split())
