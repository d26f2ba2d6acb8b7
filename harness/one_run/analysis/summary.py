"""The summary of one run: the value from which every report of it is made."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.checkers.compose import title
from stormcellar.checkers.durability import Durability
from stormcellar.checkers.history import Op
from stormcellar.checkers.incidents.rows import IncidentRow
from stormcellar.checkers.notes import RunNote
from stormcellar.checkers.promises import Promises
from stormcellar.checkers.verdict import Status, Verdict, deciding
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import SIMULATED, Plan, replay_command, without_secrets
from stormcellar.harness.core.records.rounds import RoundRecord
from stormcellar.harness.core.records.servers import RecordedServers
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.processors import Shortage
from stormcellar.harness.core.runner.stalls import Stall
from stormcellar.harness.one_run.analysis import performance
from stormcellar.harness.one_run.analysis.drill import DrillResult
from stormcellar.harness.one_run.analysis.failovers import Reactions
from stormcellar.harness.one_run.analysis.succession import UNSHOWN
from stormcellar.harness.one_run.assembly.survival import caveat

FAILED: Final = "failed"
"""The status of a run that the harness or a node did not complete, whatever its history shows."""


@dataclass(frozen=True, slots=True)
class RunSummary:
    """`verdict` combines those of all checkers. `digest` is the SHA-256 of the history file.
    `interrupted_s`: when the run was stopped early, in seconds since its start. `failures` are the reasons
    why the run was not completed; `notes` are sentences for the reader, also about the `stalls` of the
    harness. `shortages` of processor time. `stayed_down`: by node, why it did not run again after a fault had
    ended it. `typed_notes` are the notes of the run and of its verdict that code can ask for. `servers` are
    the records about its real servers, if it had any, and `masking` is for whoever quotes their logs."""

    plan: Plan
    history: Sequence[Op]
    verdict: Verdict
    entries: Sequence[FaultEntry]
    digest: str
    run_dir: Path
    interrupted_s: float | None = None
    failures: Sequence[str] = ()
    notes: Sequence[str] = ()
    stalls: Sequence[Stall] = ()
    shortages: Sequence[Shortage] = ()
    stayed_down: Mapping[str, str] = field(default_factory=dict)
    typed_notes: Sequence[RunNote] = ()
    servers: RecordedServers | None = None
    masking: Masking = field(default_factory=Masking, compare=False, repr=False)
    was_cut_short: bool = False
    is_sequential: bool = False
    """Whether one client has played it on a restored node. Its times then only give the order of its events,
    and its plan alone does not repeat it."""
    reactions: Reactions | None = None
    """Only a database under faults has them."""
    is_replay: bool = False
    """Whether its clients played recorded operations."""
    incidents: Sequence[IncidentRow] = ()
    """What each fault has cost a database, and each outage or change of the leader without a fault."""
    drill: DrillResult | None = None
    rounds: Sequence[RoundRecord] = ()
    """Only a long run has them. The details of each verdict are then about the history of one round."""

    @property
    def decisive_round(self) -> RoundRecord | None:
        """The first one with the run's violation, or else with its status. A valid run has none."""
        statuses = (
            [Status.INVALID.value]
            if self.status == Status.VALID.value
            else [Status.INVALID.value, self.status]
        )
        return next(
            (record for status in statuses for record in self.rounds if record.status == status), None
        )

    @property
    def replay(self) -> str:
        """The command that repeats it."""
        if self.drill is not None:
            return self.drill.command
        if self.is_sequential:
            return shlex.join(["harness", "replay", str(self.run_dir)])
        return replay_command(self.plan)

    @property
    def status(self) -> str:
        return FAILED if self.failures else self.verdict.status.value

    @property
    def conclusion(self) -> str:
        """The failures, or else the summary of the verdict."""
        return "; ".join(self.failures) or self.with_caveat(self.verdict.summary)

    @property
    def reason(self) -> str:
        """The sentence that explains the status."""
        if self.failures:
            recorded = f"The history until then is {self.verdict.status.value}: {reason_for(self.verdict)}"
            return f"{self.conclusion}. {recorded if self.history else 'Nothing was recorded'}"
        if self.interrupted_s is not None and self.verdict.status is Status.VALID:
            return f"until the run was stopped at {self.interrupted_s:.1f} s, {reason_for(self.verdict)}"
        return self.with_caveat(reason_for(self.verdict))

    def with_caveat(self, finding: str) -> str:
        """Adds to a violation that the system does not promise to survive one of its faults, if so."""
        is_violation = self.status == Status.INVALID.value
        return "; ".join(filter(None, [finding, caveat(self.plan, self.entries) if is_violation else ""]))

    @property
    def warnings(self) -> list[str]:
        """The gaps of a run that has no violation."""
        if self.reactions is None or self.status in (FAILED, Status.INVALID.value):
            return []
        unshown = [part.details[UNSHOWN] for part in self.verdict.parts if UNSHOWN in part.details]
        return [warning for warning in (*self.reactions.warnings, *unshown) if warning not in self.reason]

    @property
    def duration_s(self) -> float:
        return self.rounds[-1].until_s if self.rounds else performance.duration_s(self.history)

    @property
    def is_reproducible(self) -> bool:
        """Its seed repeats the whole history, not only the operations and faults."""
        return self.plan.cluster in SIMULATED

    def facts(self) -> dict[str, str]:
        """The plan and how far it was carried out, as labels and values."""
        plan = self.plan
        facts = describe_plan(plan)
        if self.drill is not None:
            facts["faults"] = f"a drill of {_count(len(self.drill.incidents), 'incident')}"
        elif plan.situation:
            facts["faults"] = f"the situation {plan.situation}"
        elif plan.faults and not self.is_sequential:
            facts["faults"] += f"; each about every {plan.fault_interval_s:g} s"
        if self.reactions is not None:
            facts["events"] = ", ".join(self.reactions.milestones.in_words(plan.has_failover))
        ran = f"{self.duration_s:.1f} s{' of virtual time' * (self.is_reproducible or self.is_sequential)}"
        ran += f", {_count(plan.concurrency, 'client')}"
        if not (plan.demo or self.is_sequential):  # their clients have a rate of their own
            ran += f", {plan.rate:g} operations/s requested"
        if self.interrupted_s is not None:
            violated = plan.stop_on_violation and self.verdict.status is Status.INVALID
            cause = "stopped by a violation" if violated else "interrupted"
            of_limit = "" if self.drill else f" of {plan.time_limit_s:g}"
            ran += f"; {cause} at {self.interrupted_s:.1f}{of_limit} s"
        facts["duration"] = ran
        if self.servers is not None:
            began_at, setups = self.servers.servers.began_at, self.servers.servers.nodes.values()
            if versions := dict.fromkeys(setup.version for setup in setups if setup.version):
                facts["version"] = "; ".join(versions)
            began = datetime.fromtimestamp(began_at, UTC).isoformat(" ", "milliseconds")
            facts["began at"] = began.replace("+00:00", " UTC")
        return facts


def reason_for(verdict: Verdict) -> str:
    """The summary of the most basic part that decided the verdict, and the number of others. A valid run also
    names the data that were lost, if the system may lose them."""
    parts = deciding(verdict.status, verdict.parts)
    if not parts:
        return verdict.summary
    first, is_valid = parts[0], verdict.status is Status.VALID
    subject = (
        "" if first.checker == Promises.name else f"{'no violation found' if is_valid else title(first)}: "
    )
    more = (
        f" (and {len(parts) - 1} more problem{'s' * (len(parts) > 2)} below)"
        if len(parts) > 1 and not is_valid
        else ""
    )
    if is_valid:
        losses = [
            part for part in parts if part.checker == Durability.name and part.details.get("may_be_lost")
        ]
        more = "".join([f"; {part.summary}" for part in losses])
    return f"{subject}{first.summary}{more}"


def judged(verdict: Verdict) -> list[Verdict]:
    """The verdicts that a report lists: those of the checkers, and of each consistency level of a system."""
    rows = []
    for part in verdict.parts or (verdict,):
        rows.append(part)
        if part.checker == Promises.name:
            rows += part.parts[bool(part.details.get("expect")) :]  # its summary has what was expected
    return rows


def describe_plan(plan: Plan) -> dict[str, str]:
    """Labels and values."""
    return {
        "system": ", ".join([plan.system, *plan.bin, *without_secrets(plan).set]),
        "workload": plan.workload + f", level {plan.level}" * plan.has_levels,
        "cluster": f"{plan.cluster}, {_count(len(plan.nodes), 'node')}"
        + f", replication {plan.replication}" * ("replicas" in plan.offers),
        "faults": ", ".join(plan.faults) or "none",
        "seed": str(plan.seed),
    }


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'s' * (number != 1)}"


def as_json(run: RunSummary) -> dict[str, Any]:
    """The contents of `results.json` and of `harness run --json`."""
    reactions = run.reactions or Reactions()
    return {
        "status": run.status,
        "summary": run.conclusion,
        "verdict": msgspec.to_builtins(run.verdict, enc_hook=str),
        "duration_s": run.duration_s,
        "faults": msgspec.to_builtins(list(run.entries), enc_hook=str),
        "events": msgspec.to_builtins(reactions.milestones),
        "failovers": msgspec.to_builtins(list(reactions.failovers)),
        "incidents": msgspec.to_builtins(list(run.incidents)),
        "drill": msgspec.to_builtins(run.drill),
        "rounds": msgspec.to_builtins(list(run.rounds)),
        "warnings": run.warnings,
        "digest": run.digest,
        "run_dir": str(run.run_dir),
        "interrupted_s": run.interrupted_s,
        "failures": list(run.failures),
        "notes": list(run.notes),
        "typed_notes": msgspec.to_builtins(list(run.typed_notes)),
        "stalls": list(run.stalls),
        "stood_still": list(run.stalls),  # the name in earlier releases
        "shortages": [(each.start_s, each.end_s, each.place, each.busy) for each in run.shortages],
        "was_cut_short": run.was_cut_short,
        "is_replay": run.is_replay,
        "stayed_down": dict(run.stayed_down),
        "plan": msgspec.to_builtins(without_secrets(run.plan)),
        "replay": run.replay,
    }
