"""What the sweep tells the other strategies about a node's steps, and what it learns from them."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from stormcellar.harness.core.interfaces.step_failures import CRASH
from stormcellar.harness.core.plan.plan import Plan, PlanError, without_secrets
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.crash_points import SessionRecord
from stormcellar.harness.servers.model.steps import QUICK_S
from stormcellar.harness.servers.strategies.sweep.planner import ALL_PASSES, plan_of

SITUATIONS: Final = {
    "work": "contention alone",
    "recovery": "kill alone",
    "shutdown": "restart:graceful alone",
}
"""The situation in which a round gets to each phase of a node's life."""


def with_rounds(record: SessionRecord, plan: Plan) -> SessionRecord:
    """Adds the rounds that lead to the session's steps, because only rounds can hold a thread there, or have
    concurrent clients. A failpoint is in the first half of its calls, which gives their rough number."""
    crashes = [first for first, *later in record.seen if first.failure == CRASH and first.step and not later]
    rounds = [
        RoundRecord(
            situation=situation,
            seed=plan.seed,
            workload=plan.workload,
            level=plan.level,
            behaviours=plan.behaviours,
            status="valid",
            seconds=QUICK_S,
            steps={crash.step: 2 * crash.nth for crash in crashes if crash.phase == phase},
        )
        for phase, situation in SITUATIONS.items()
    ]
    shown = tuple([each for each in rounds if each.steps])
    return replace(record, settings=without_secrets(plan).set, as_rounds=shown)


def informed_plan(space: ServerSpace, number: int, journal: Journal) -> Plan:
    """The plan of a pass. If any settings will do, it takes those with which other strategies have seen file
    calls that the sweep has not, and keeps them in its later sessions. Raises `PlanError`."""
    if ALL_PASSES[number].changed_settings == "any":
        own = [record.settings for record in journal.sessions if record.number == number]
        known = {failpoint.step for failpoints in journal.crash_points.tries for failpoint in failpoints}
        with suppress(PlanError):  # those settings do not promise to survive a crash
            return plan_of(space, number, own[0] if own else journal.steps.settings_beyond(known))
    return plan_of(space, number)
