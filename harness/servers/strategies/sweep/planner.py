"""Decides whether a search sweeps a node, with which settings, and what the sweep adds to its verdict."""

from __future__ import annotations

import math
import sys
from typing import Final, Literal, get_args

from msgspec.structs import replace

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.step_failures import CRASH, ERRORS, STOP
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.definitions.database.behaviours import behaviours_of
from stormcellar.harness.definitions.database.large_values import LargeValues
from stormcellar.harness.one_run.analysis.evidence import NAME
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.assembly.survival import is_survived
from stormcellar.harness.search.fuzz.server_space import Changes, ServerSpace
from stormcellar.harness.servers.executors.single_node.session import Order
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.crash_points import SweepRecord, kind_of
from stormcellar.harness.servers.strategies.sweep import report

Mode = Literal["auto", "only", "off"]

FAILURES: Final = (CRASH, STOP, *ERRORS)
WORKLOADS: Final = ("set", "register", "kv", "counter", "list-append", "stream", "set-full", DUMPS)
"""Those that one client can play and read back. Sets come first, because no later change hides a loss."""
PASSES: Final = 6
MORE_CHANGES: Final = {2: 150, 4: 600}
"""By pass. With large values, they fill the files of a server that has no setting for their size."""
NAMESPACES: Final = 4
JOB_S: Final = 8.0
LONG_JOB_S: Final = 60.0
"""For a sweep that is alone."""
SEARCH_MIN_S: Final = 10.0
GUESS_READY_S: Final = 10.0


class SweepPlanner:
    """`why_not` is the reason if there is no sweep. It `is_alone` if the search has nothing else, and then
    such a reason raises `PlanError`."""

    def __init__(self, space: ServerSpace, journal: Journal, mode: Mode, seconds: float = math.inf) -> None:
        self.is_alone = mode == "only"
        self._space = space
        self._journal = journal
        self._seconds = seconds
        self._records_before = len(journal.sweeps)
        self._is_asked = self.is_alone or (mode == "auto" and _is_left_open(space))
        self._is_guess = 1 not in space.node_counts
        """Whether the description does not say if it can run as one node."""
        self._under_way: set[int] = set()
        self.why_not = why_not(space) if self._is_asked else ""

    @property
    def has_news(self) -> bool:
        """Whether its next job is likely to check a kind of state for the first time."""
        number = self._next_pass()
        return number is not None and (number == 0 or self._journal.agenda.has_news(number))

    def order(self, has_rounds: bool) -> Order | None:
        """The next job. If a single node may not work at all, it waits until the search `has_rounds`."""
        number = self._next_pass()
        if number is None or (self._under_way and not self.is_alone) or (self._is_guess and not has_rounds):
            return None
        if self._seconds < SEARCH_MIN_S and not self.is_alone:
            self.why_not = "--time leaves no room for it beside the rounds"
            return None
        try:
            plan = plan_of(self._space, number)
        except PlanError as error:
            self.why_not = str(error)
            return None
        self._under_way.add(number)
        order = Order(plan, number, tuple(self._journal.sweeps), tuple(self._journal.findings), LONG_JOB_S)
        if self.is_alone:
            return order
        order = order._replace(
            seconds=min(JOB_S, self._seconds / 8), longest_s=self._seconds / 2, is_alone=False
        )
        return order._replace(ready_s=GUESS_READY_S) if self._is_guess else order

    def finish(self, record: SweepRecord) -> None:
        self._under_way.discard(record.number)
        self._journal.add(record)

    def jobs(self) -> int:
        return len(self._recent) + len(self._under_way)

    @property
    def has_struck(self) -> bool:
        return any(
            each.strikes[-1].step for each in report.checks_of(self._journal.sweeps, "passed", "failed")
        )

    def verdict(self) -> Verdict | None:
        """That of a search without findings, unless the sweep leaves it to the rounds."""
        for record in self._recent:
            if record.is_suspect and not self._is_guess:
                remedy = "" if self.is_alone else "; --sweep only examines that"
                problem = record.obstacle or "the node failed with its commands"
                return Verdict(NAME, Status.UNKNOWN, f"in the sweep, {problem}{remedy}")
        for each in report.checks_of(self._recent, "undecided"):
            if not self._journal.agenda.tries.get(kind_of(each.strikes)):
                return Verdict(NAME, Status.UNKNOWN, f"{report.in_words(each.strikes)}, {each.reason}")
        if not self.is_alone:
            return None
        if not self.has_struck:
            return Verdict(NAME, Status.VACUOUS, "the sweep has checked no state")
        return Verdict(NAME, Status.VALID, "the node has kept its promises in each state that was checked")

    def notes(self) -> list[str]:
        lines = report.coverage(self._journal.sweeps, self._journal.agenda)
        if self.why_not:
            lines.append(f"without the sweep: {self.why_not}")
        elif self._is_asked and not lines:
            lines.append("the sweep has not got to any file call of the node")
        if self._journal.agenda.tries:
            space = self._space
            if lacking := [each for each in _asked_failures(space) if not space.survives(f"step:{each}")]:
                lines.append(
                    f"the sweep is without {', '.join(lacking)}, which are not promised (see survives)"
                )
        return lines

    @property
    def _recent(self) -> list[SweepRecord]:
        return self._journal.sweeps[self._records_before :]

    def _next_pass(self) -> int | None:
        if not self._is_asked or self.why_not or any(record.obstacle for record in self._recent):
            return None
        agenda = self._journal.agenda
        idle = {record.number for record in self._recent if not record.checked}
        for number in range(PASSES):
            is_open = not agenda.has_begun(number) or agenda.next(number) is not None
            if is_open and number not in idle | self._under_way:
                return number
        return None


def check_alone(space: ServerSpace) -> None:
    """Raises `PlanError` for options that a search with nothing but the sweep would ignore."""
    for name in (
        "situation",
        "schedule",
        "min_operations",
        "time_limit_s",
        "fault_interval_s",
        "rate",
        "concurrency",
        "writers",
    ):
        if name in space.given:
            option = name.removesuffix("_s").replace("_", "-")
            raise PlanError(f"--sweep only has no rounds, so leave out --{option}")
    allowed = ["step", *[f"step:{failure}" for failure in FAILURES], *_tasks(space)]
    for fault in space.given.get("faults", ()):
        if fault not in allowed:
            raise PlanError(f"--faults has {fault}; allowed with --sweep only: {', '.join(allowed)}")
    if why := why_not(space):
        raise PlanError(f"--sweep only: {why}")


def why_not(space: ServerSpace) -> str:
    usual = space.usual
    if sys.platform != "linux" or usual.cluster not in ("local", "netns") or usual.lab:
        return "it starts its own node on this machine, which needs Linux and --cluster local or netns"
    if not catalog.is_described_database(space.system) or space.definition.given:
        return "it needs a Database with its own client"
    if 1 not in space.node_counts and "nodes" in space.given:
        return "it has a single node, so leave out --nodes"
    if 1 not in space.node_counts and space.search_nodes:
        return "the description's search_nodes does not have 1"
    try:
        plan_of(space, 0)
    except PlanError as error:
        return str(error)
    return ""


def plan_of(space: ServerSpace, number: int) -> Plan:
    """The plan of a pass, whose faults are its failures and its tasks. Raises `PlanError`."""
    given, seed = space.given, space.given["seed"] + number
    forms = [f"step:{failure}" for failure in _asked_failures(space)]
    if not forms:
        raise PlanError("--faults does not have step")
    forms = list(filter(space.survives, [*forms, *_tasks(space)]))
    cluster = space.of_cluster(
        space.nodes(1), forms, seed, is_long=False, changes=get_args(Changes)[min(number, 2)]
    )
    options = {**given, **cluster.options, "seed": seed, "faults": (), "concurrency": 1}
    plan = replace(
        _with_workload(space, options), set=cluster.settings, min_operations=MORE_CHANGES.get(number, 0)
    )
    system = space.definition.create_system(plan.system, plan.set)
    forms = [form for form in forms if is_survived(system, form, plan.workload)]
    if not (is_survived(system, "kill", plan.workload) and any(form.startswith("step:") for form in forms)):
        raise PlanError("the description does not promise to survive its faults (see its attribute survives)")
    if "behaviours" not in space.fixed and number != 3:
        declared = behaviours_of(system).values()
        large = [
            each.name for each in declared if isinstance(each, LargeValues) and each.is_for(plan.workload)
        ]
        plan = replace(plan, behaviours=tuple(large))
    has_commands = DUMPS in plan.offers and given.get("workload", DUMPS) == DUMPS
    return replace(
        plan, faults=tuple(forms), namespaces=given.get("namespaces", NAMESPACES if has_commands else 0)
    )


def _with_workload(space: ServerSpace, options: dict[str, object]) -> Plan:
    problem = PlanError(f"it needs one of the workloads {', '.join(WORKLOADS)}")
    for workload in WORKLOADS:
        has_operations = any(
            set(way) <= set(space.usual.operations) for way in catalog.WORKLOADS[workload].ways
        )
        if options.get("workload", workload) == workload and (has_operations or not space.usual.operations):
            try:
                plan = complete({**options, "workload": workload}, (), space.definition)
                catalog.workload_of(plan)
            except PlanError as error:
                problem = error
            else:
                return plan
    raise problem


def _is_left_open(space: ServerSpace) -> bool:
    """Whether the user's options allow a sweep."""
    return "step" in space.step_faults and ("nodes" not in space.given or 1 in space.node_counts)


def _asked_failures(space: ServerSpace) -> list[str]:
    """As in a run, `step` without a kind returns no errors."""
    if (faults := space.given.get("faults")) is None:
        return list(FAILURES)
    return [
        each for each in FAILURES if f"step:{each}" in faults or ("step" in faults and each not in ERRORS)
    ]


def _tasks(space: ServerSpace) -> list[str]:
    own = [fault for fault in space.usual.own_faults if not fault.needs_peers]
    return [fault.name for fault in own if fault.name in space.tasks and not (fault.undo or fault.at_rest)]
