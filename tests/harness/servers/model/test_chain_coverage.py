"""What each situation of a chain counts for."""

from pathlib import Path

import msgspec
import pytest

from stormcellar.checkers.history import INTERIM, Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.situation import text_of
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.evidence import Evidence
from stormcellar.harness.one_run.analysis.failovers import Failover, Reactions
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.model.coverage import Coverage, RoundRecord, record_of
from stormcellar.harness.servers.model.steps import Setup, StepCoverage

KILL, PAUSE, CLIENTS = SITUATIONS = ("kill:primary", "pause:primary", "clients")
CHAIN = ", then ".join(SITUATIONS)
FAILOVER = Failover("kill", 1.5, "n1", "n2", 0.5, 0.5, 0, 0.0)


def chain(effects=(True, True, True), status="valid", gap="", read_s=(1.9, 2.9), **reactions):
    """Its faults come at 1, 2 and 3 s. The record has been through the journal."""
    plan = Plan(situation=CHAIN)
    entries = [
        FaultEntry(text.partition(":")[0], "", {}, at_s, observed=has_effect)
        for at_s, text, has_effect in zip((1, 2, 3), SITUATIONS, effects, strict=False)
    ]
    verdict, history = Verdict("run", Status(status), ""), [Op(process=0, f="read", time=4 * 10**9)]
    history[:0] = [Op(process=0, f="read", time=round(at_s * 1e9), final=INTERIM) for at_s in read_s]
    summary = RunSummary(plan, history, verdict, entries, "", Path(), reactions=Reactions(**reactions))
    trial = Trial(1, status, "", "", 1, "", "", evidence=Evidence(gap=gap))
    steps = [{"sync.log": 9, "truncate.log": 2}, {"sync.log": 9}]
    played = PlayedRound(plan, trial, summary, ServerCase((plan,)), 5.0, chained_steps=steps)
    return msgspec.json.decode(msgspec.json.encode(record_of(played)), type=RoundRecord)


@pytest.mark.parametrize(
    ("options", "reached", "to_split"),
    [
        ({}, SITUATIONS, ()),
        ({"effects": (True, False, True)}, (KILL, CLIENTS), (PAUSE,)),
        ({"failovers": (FAILOVER,), "unanswered_s": (2.5,)}, (KILL, CLIENTS), (PAUSE,)),
        ({"missing": ("n1",)}, (KILL, PAUSE), (CLIENTS,)),
        ({"effects": (True, True), "gap": "it has ended early"}, (), (KILL, PAUSE)),
        ({"effects": (), "gap": "no operation succeeded"}, (), (KILL,)),
        ({"read_s": (2.9,)}, (PAUSE, CLIENTS), (KILL,)),
        ({"status": "invalid"}, (), SITUATIONS),
    ],
)
def test_situation_counts_by_its_event(options, reached, to_split):
    coverage = Coverage([chain(**options)])
    assert tuple(name for name, reach in coverage.by_situation.items() if reach.reached) == reached
    assert tuple(map(text_of, coverage.to_split)) == to_split
    assert set(map(text_of, coverage.programs)) == {*reached, *to_split}


def test_failure_blames_no_situation():
    coverage = Coverage([chain(status="invalid", failovers=(FAILOVER,))])
    assert [name for name, reach in coverage.by_situation.items() if reach.failed] == [CHAIN]
    assert coverage.failovers == [FAILOVER]


def test_step_belongs_to_its_situation():
    steps = StepCoverage()
    steps.add(chain(), Setup(3, ()))
    shown = {name: [kept.record.situation for kept in step.kept] for name, step in steps.by_name.items()}
    assert shown == {"sync.log": [KILL, PAUSE], "truncate.log": [KILL]}
