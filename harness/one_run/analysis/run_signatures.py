"""The signatures of the violations in a run of real servers, and the texts of `--accept` that name them.

Whoever accepts a crash also accepts that its node did not respond."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import Severity
from stormcellar.checkers.history import Op
from stormcellar.checkers.recovery import Recovery
from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.one_run.analysis import node_crashes
from stormcellar.harness.one_run.analysis.acceptance import text_that_accepts
from stormcellar.harness.one_run.analysis.child_crashes import NOTICE_S
from stormcellar.harness.one_run.analysis.node_errors import precedes_faults
from stormcellar.harness.one_run.analysis.signature import (
    Signature,
    fatal_command,
    signature_of,
    span_of,
    trigger_of,
)


@dataclass
class RunSignatures:
    """The `Signatures` of one run, whose nodes have had these `crashes`."""

    texts: Sequence[str]
    history: Sequence[Op]
    entries: Sequence[FaultEntry]
    crashes: Sequence[Verdict]

    def text_for(self, violation: Verdict) -> str:
        """A verdict only dates the first violation of its kind, and a later fault may have caused others. So
        the signature must have all faults of the run."""
        signature = signature_in(violation, self.history, self.entries)
        if signature.trigger.faults != trigger_of(self.entries, self.history).faults:
            signature = signature.with_trigger(replace(signature.trigger, faults=frozenset()))
        if text := signature.named_by(self.texts):
            return text
        for crash in self.crashes:
            if not follows_from(violation, crash, self.entries):
                continue
            if text := text_that_accepts(self.texts, crash) or self.text_for(crash):
                return text
        return ""

    def name_of(self, violation: Verdict) -> str:
        """It is empty for the mere consequence of a crash."""
        if any(follows_from(violation, crash, self.entries) for crash in self.crashes):
            return ""
        return signature_in(violation, self.history, self.entries).name


def signature_in(violation: Verdict, history: Sequence[Op], entries: Sequence[FaultEntry]) -> Signature:
    """The signature of a violation in a run with this history. Its trigger has all suspects."""
    until_s = -math.inf if precedes_faults(violation) else span_of(violation).until_s
    trigger = trigger_of(entries, history, until_s)
    if violation.checker == node_crashes.NAME:
        trigger = replace(trigger, command=fatal_command(history, violation.details.get("count", 1)))
    return signature_of(violation, trigger)


def follows_from(violation: Verdict, crash: Verdict, entries: Iterable[FaultEntry]) -> bool:
    """Whether the violation only says that there was no response, at a time at which a node crashed."""
    details, last_crashes_s = violation.details, crash.details[node_crashes.LAST_CRASHES]
    if violation.checker == DUMPS and details.get("severity") == Severity.UNAVAILABLE:
        return bool(max(last_crashes_s.values()) >= details["at_s"] - NOTICE_S)
    if violation.checker != Recovery.name or "exit_status" in details:  # a refusal has a reason of its own
        return False
    last_fault_s = max([entry.intended_s for entry in entries if not entry.skipped], default=-math.inf)
    crashed = {node for node, at_s in last_crashes_s.items() if at_s >= last_fault_s}
    if "stayed_down" in details:
        return crashed.issuperset(details["stayed_down"])
    stuck_since_s = [each["since_s"] or 0.0 for each in details.get("stuck", ())]
    return bool(crashed and stuck_since_s) and max(last_crashes_s.values()) >= max(stuck_since_s)
