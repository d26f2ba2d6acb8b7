"""Judges a single node with the checkers of any run, and names its violations after their failpoints."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.convergence import COPIES
from stormcellar.checkers.dumps.beside import in_whole
from stormcellar.checkers.dumps.sides import DumpPair
from stormcellar.checkers.history import Op
from stormcellar.checkers.kinds import each_kind
from stormcellar.checkers.notes import NodeCrashed
from stormcellar.checkers.op_errors import GARBLED_PREFIX
from stormcellar.checkers.verdict import CLAIM, Status, Verdict
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.interfaces.step_failures import ERRORS, STOP
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.deaths import ProcessExit
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.one_run.analysis.acceptance import Listed, accepting
from stormcellar.harness.one_run.analysis.analyze import FunctionChecker
from stormcellar.harness.one_run.analysis.node_crashes import node_crashes
from stormcellar.harness.one_run.analysis.node_errors import node_errors
from stormcellar.harness.one_run.analysis.promises import checkers_of
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.servers.executors.single_node.history import is_beside_workload, of_workload
from stormcellar.harness.servers.model.crash_points import Failpoints
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

NOT_SERVING: Final = Verdict("recovery", Status.INVALID, "", kinds=("does not serve",))


class NodeJudge:
    """The checkers of a single node. Its methods return the verdicts that are not valid."""

    def __init__(self, plan: Plan, workload: Workload | None, masking: Masking) -> None:
        self._plan = plan
        self._workload = workload
        self._masking = masking
        self._comparison = catalog.comparison_of(plan)

    def history(self, history: Sequence[Op]) -> list[Verdict]:
        """Judges the workload's operations."""
        events = of_workload(history)
        for op in events:
            if op.error and str(op.error).startswith(GARBLED_PREFIX):
                summary = f"a {op.f} of {op.key} returned {op.error.removeprefix(GARBLED_PREFIX)}"
                return [Verdict(self._plan.workload, Status.INVALID, summary, kinds=("garbled",))]
        checkers = checkers_of(self._plan, self._workload) if self._workload else []
        verdicts = [checker.check(list(events)) for checker in checkers]
        violations = [kind for verdict in verdicts for kind in each_kind(verdict)]
        violations = [in_whole(violation, history, is_beside_workload) for violation in violations]
        return violations or [verdict for verdict in verdicts[:1] if verdict.status is not Status.VALID]

    def dumps(self, dumps: Mapping[str, Any], earlier: Mapping[str, Any]) -> dict[str, Verdict]:
        """By namespace. The tasks may have run, so their exemptions hold."""
        events, found = ["kill", "restart", *[spec.name for spec in self._plan.fault_specs]], {}
        for space, before in earlier.items():
            for difference, _, _ in self._comparison.mismatches({"": dumps[space]}, {"": before}, events)[:1]:
                path, sentence = "/".join([space, *difference.path]), "{} was {}, and is now {}"
                summary = sentence.format(path, *difference.shown())
                details = {"namespace": space, CLAIM: sentence.format(path, *difference.outlined())}
                kind = "lost" if difference.growth < 0 else "changed"
                both = DumpPair(("before", "afterwards"), before, dumps[space], difference.path)
                found[space] = Verdict(
                    DUMPS, Status.INVALID, summary, details | both.details(), kinds=(kind,)
                )
        return found

    def exit(self, exit: ProcessExit, strikes: Failpoints) -> list[Verdict]:
        """Raises `ClusterError` if something else has killed the node."""
        crash = NodeCrashed(self._plan.nodes[0], 0.0, exit.status, exit.panic, tuple(exit.lines))
        crashes = node_crashes(self._plan, [crash], _entries(strikes), ())
        if crashes.failures:
            raise ClusterError(crashes.failures[0])
        said = exit.panic or " / ".join(line.strip() for line in exit.lines[-2:]) or "it wrote nothing"
        return [replace(each, summary=f"the node exited by itself: {said}") for each in crashes.violations]

    def log(self, run_dir: RunDir, strikes: Failpoints) -> list[Verdict]:
        return list(node_errors(self._plan, run_dir, _entries(strikes), self._masking).violations)

    def unaccepted(self, violations: Sequence[Verdict], strikes: Failpoints) -> Iterator[Verdict]:
        """Yields the masked violations that are accepted neither by their usual name, nor by the one that
        they get here."""
        for violation in map(self._masking.within, violations):
            if not (self._is_accepted(violation) or self._is_accepted(named(violation, strikes))):
                yield violation

    def finding(self, violations: Sequence[Verdict], strikes: Failpoints) -> Verdict | None:
        """The first violation that is not accepted, under the name that it gets here."""
        return next((named(each, strikes) for each in self.unaccepted(violations, strikes)), None)

    def _is_accepted(self, violation: Verdict) -> bool:
        """Runs accept the kinds of a workload's checker in one way, and crashes in another."""
        of_workload = FunctionChecker(violation.checker, lambda history: violation)
        checkers = accepting(self._plan.accept, [of_workload, Listed(violation, [violation])])
        return any(checker.check([]).status is Status.VALID for checker in checkers)


def workload_for(plan: Plan) -> Workload | None:
    """The workload of a plan, or None if its client only has commands."""
    if plan.workload == DUMPS:
        return None
    offers = tuple([offer for offer in plan.offers if offer != COPIES])
    workload = catalog.workload_of(replace(plan, offers=offers))
    workload.behaviours, workload.run_seed = plan.behaviours, plan.seed
    return workload


def while_running(violation: Verdict) -> Verdict:
    """Says that a violation has shown before the restart."""
    prefix, details = "before the node was restarted, ", violation.details
    if CLAIM in details:
        details = details | {CLAIM: prefix + details[CLAIM]}
    return replace(violation, summary=prefix + violation.summary, details=details)


def named(violation: Verdict, strikes: Failpoints) -> Verdict:
    """One bug shows at many neighbouring steps, and different bugs lose data alike. So a cause names the kind
    of the last strike, but not its file. A panic already has a name of its own."""
    if violation.details.get("panic") or not (strikes and strikes[-1].step):
        return violation
    last = strikes[-1]
    if len(strikes) > 1 and strikes[0].step:
        event = "a fault in the recovery from a crash"
    elif last.failure in ERRORS:
        event = f"a failed {last.step.partition('.')[0]}"
    else:
        event = "a stop" if last.failure == STOP else "a crash"
        if last.phase not in ("work", "tasks"):
            event += f" in the {last.phase}"
    return replace(violation, kinds=(" ".join([*violation.kinds, "after", event]),), parts=())


def _entries(strikes: Failpoints) -> list[FaultEntry]:
    """The faults that a description's `expected_exits` may name for these strikes."""
    names = ["kill", "step"]
    if any(strike.failure in ERRORS for strike in strikes):
        names.append("disk")
    return [FaultEntry(name, name, None, 0.0) for name in names]
