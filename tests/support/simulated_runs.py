"""Short runs of the simulated store, for tests that look at one checker."""

from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.harness.one_run.assembly.catalog import assemble
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.trial import summarized

SHORT = {"nodes": node_names(3), "concurrency": 3, "rate": 20.0, "time_limit_s": 2.0, "faults": (), "seed": 1}


def short_plan(**given: object) -> Plan:
    return complete({**SHORT, **given}, ())


def verdicts(**given: object) -> dict[str, Verdict]:
    """By the name of the checker. The whole verdict has the name `run`."""
    plan = short_plan(**given)
    summary = summarized(plan, assemble(plan))
    assert not summary.failures
    return {part.checker: part for part in (summary.verdict, *summary.verdict.parts)}
