"""What a server was like when a run was recorded, so that a replay can tell whether its passing counts."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import msgspec

from stormcellar.checkers.dumps.records import EXECUTE, Executed
from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.moves import ROLES
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir, read_lines
from stormcellar.harness.core.records.servers import read_servers
from stormcellar.harness.one_run.analysis.failovers import Failover


class Baseline(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """`accepted` says for each command of a finding whether the server has ever accepted it. `failovers` has
    the faults that have caused one, and is None in the files of earlier releases."""

    version: str = ""
    accepted: dict[str, bool] = {}
    failovers: tuple[str, ...] | None = None

    def changed_version(self, replay: RunDir) -> str:
        """A sentence with both versions, or nothing."""
        today = _version_in(replay)
        if today and self.version and today != self.version:
            return f"it was recorded with {self.version}, and the server is now {today}"
        return ""

    def missing_failover(self, replay: RunDir, plan: Plan) -> str:
        """A sentence about a fault that has caused a failover in the recorded run, but none in the replay.

        An earlier release has not recorded that, so its finding needs one if its situation aims at that."""
        happened = [failover.fault for failover in failovers_in(replay)]
        missing = [fault for fault in self.failovers or () if fault not in happened]
        if self.failovers is None and plan.has_failover and not happened:
            missing = [move.fault.name for move in plan.program.held if move.role == ROLES[0]]
        if not missing:
            return ""
        return (
            f"the fault {missing[0]} has caused no failover this time, so the bug could not show; "
            "look in the nodes' logs for the reason why no node took over"
        )

    def new_refusal(self, replay: RunDir, has_schedule: bool, needs_data: bool) -> str:
        """A sentence about a command that the finding needs, and that the server has refused each time.

        A command that has replaced a recorded one in the schedule must be accepted, too. Release 0.6.0
        recorded no outcomes, but a finding that `needs_data` must have had some accepted command."""
        executed = [each for _, each in _executed_in(replay)]
        accepted = {each.command for each in executed if each.outcome == "ok"}
        if self.accepted:
            sent = {each.command for each in executed}
            is_needed = has_schedule and not sent.issuperset(self.accepted)
        else:
            is_needed = needs_data and not accepted
        for command, _, outcome, error in executed:
            if outcome == "refused" and command not in accepted and self.accepted.get(command, is_needed):
                return (
                    f"the server now refuses {command!r} ({error}), so the bug could not show; "
                    "correct the command, or delete the test if this refusal is the fix"
                )
        return ""


def baseline_of(run: RunDir, has_schedule: bool) -> Baseline:
    """A finding's commands are those of its schedule, or else those of the namespace that has failed."""
    accepted: dict[str, bool] = {}
    verdict = run.read_verdict()
    failed = {each.details.get("namespace") for each in (verdict, *verdict.parts)} if verdict else set()
    for space, each in _executed_in(run):
        if has_schedule or space in failed:
            accepted[each.command] = accepted.get(each.command) or each.outcome == "ok"
    faults = dict.fromkeys(failover.fault for failover in failovers_in(run) if failover.is_forced)
    return Baseline(_version_in(run), accepted, tuple(faults))


class _Results(msgspec.Struct):
    failovers: tuple[Failover, ...] = ()


def failovers_in(run: RunDir) -> tuple[Failover, ...]:
    return (run.read_results(_Results) or _Results()).failovers


def _version_in(run: RunDir) -> str:
    recorded = read_servers(run)
    versions = {setup.version for setup in recorded.servers.nodes.values()} if recorded else set()
    return " and ".join(sorted(versions - {""}))


def _executed_in(run: RunDir) -> Iterator[tuple[str, Executed]]:
    """Each command with its namespace."""
    for op in read_lines(run.history, Op) if run.servers.is_file() else ():
        if op.f == EXECUTE and isinstance(op.value, list):
            with suppress(msgspec.ValidationError):  # a user's own operation may have the same name
                for each in msgspec.convert(op.value, list[Executed]):
                    yield op.key or "", each
