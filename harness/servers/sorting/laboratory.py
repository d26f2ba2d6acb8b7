"""Plays the scripts of experiments: on the single node if that can, and otherwise on a fresh cluster."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import NamespaceHistory, Severity
from stormcellar.checkers.dumps.records import Scripts
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import SCRIPTS_MAX, Namespace
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.one_run.analysis import node_crashes
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.survival import unpromised
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.search.shrink.namespaces import WAIT_S, play_scripts
from stormcellar.harness.servers.executors.proofs import namespaces_in
from stormcellar.harness.servers.executors.single_node.resting import RestingNodes, can_rest, has_crashed
from stormcellar.harness.servers.sorting.experiments import Observation, Request

FREQUENT: Final = 4
CRASHES_MAX: Final = 30
CRASHES_S: Final = 20.0
"""After so many crashes, or this long after the first one, the remaining scripts of a request are dropped."""
UNJUDGED: Final = Observation(is_complete=False)


class Run(NamedTuple):
    """One run for a request. It has the namespace of each script that it has sent, by that script's position.
    If it has crashed, the `culprit` is the position of the only script that can have done that."""

    played: PlayedRound
    spaces: dict[int, NamespaceHistory]
    culprit: int | None = None


class ScriptLaboratory:
    """A `Laboratory`. `resting` has a plan for each event of the single node, and is empty if the search
    must not use that. `on_run` gets each run while its files exist. The methods raise `Overdue` and
    `ClusterError`."""

    def __init__(
        self, definition: Definition, resting: Sequence[Plan], on_run: Callable[[Run], None]
    ) -> None:
        self.nodes = RestingNodes(definition)
        self.cluster_runs_s: list[float] = []
        self._definition, self._resting, self._on_run = definition, resting, on_run
        self._unfit: set[str] = set()
        self._tours: list[tuple[Plan, Plan]] = []
        self._with_settings: dict[tuple[str, ...], list[Plan]] = {}

    def leave_to_clusters(self, plan: Plan) -> None:
        """Notes that the single node could not play this plan's event."""
        self._unfit.add(plan.situation)

    def use_if_none(self, resting: Sequence[Plan]) -> None:
        """A search without resting scripts still has the single node for the failures of its sweep."""
        self._resting = self._resting or resting

    def add_tour(self, guilty: Plan, tour: Plan) -> None:
        """Notes that a failure at the event of one plan has followed the earlier events of the other."""
        if (guilty, tour) not in self._tours:
            self._tours.append((guilty, tour))

    def is_quick(self, plan: Plan) -> bool:
        return bool(self._resting) and plan.situation not in self._unfit and can_rest(plan)

    def alternatives(self, plan: Plan) -> Sequence[Plan]:
        """The plainest event and the plan's own one with the plainest settings, and then each event with the
        plan's settings. A tour that has led to the event comes last, because few failures need it."""
        if plan.set not in self._with_settings and self._resting:
            system = self._definition.create_system(plan.system, plan.set)
            plans = [replace(each, set=plan.set) for each in self._resting]
            self._with_settings[plan.set] = [each for each in plans if not unpromised(system, each)]
        alike = [each for each in self._resting if each.situation == plan.situation]
        tours = [tour for guilty, tour in self._tours if guilty == plan]
        distinct: dict[tuple[str, tuple[str, ...]], Plan] = {}
        for each in (*self._resting[:1], *alike, plan, *self._with_settings.get(plan.set, ()), *tours):
            if self.is_quick(each):
                distinct.setdefault((each.situation, each.set), each)
        if self.is_quick(plan):
            distinct[plan.situation, plan.set] = plan
        return list(distinct.values())

    def observe(self, request: Request) -> Sequence[Observation]:
        observations = [UNJUDGED if script.commands else Observation() for script in request.scripts]
        for played, spaces, culprit in self.runs(request):
            if culprit is not None:
                observations[culprit] = _of_crash(played)
            elif not has_crashed(played.summary):
                has_faults = played.trial.status != FAILED and all(played.trial.evidence.faults.values())
                for position, space in spaces.items():
                    observations[position] = _observation(space, has_faults)
        return observations

    def runs(self, request: Request) -> Iterator[Run]:
        """Plays all scripts, even if some of them crash the node. The scripts that were under way are then
        sent again by a single client, which shows the culprit. If crashes are frequent, all scripts are sent
        like that. A crash without any script under way, as in a recovery, is narrowed down by halves."""
        positions = [position for position, script in enumerate(request.scripts) if script.commands]
        groups, harmless = _in_runs(positions), list[int]()
        crashes_s: list[float] = []
        while groups or harmless:
            if len(crashes_s) >= CRASHES_MAX or (crashes_s and time.monotonic() > crashes_s[0] + CRASHES_S):
                yield from self._run(request, harmless[:SCRIPTS_MAX])
                return
            if not groups:
                groups, harmless = _in_runs(harmless), []
            group = groups.pop()
            is_sequential = len(crashes_s) >= FREQUENT or len(group) <= request.plan.concurrency
            for run in self._run(request, group, is_sequential):
                yield run
                if not has_crashed(run.played.summary):
                    continue
                crashes_s.append(time.monotonic())
                if run.culprit is not None:
                    at = group.index(run.culprit)
                    harmless += group[:at]
                    groups += _in_runs(group[at + 1 :])
                elif under_way := [position for position, space in run.spaces.items() if space.in_doubt]:
                    groups += [*_in_runs([each for each in group if each not in under_way]), under_way]
                else:
                    groups += [group[len(group) // 2 :], group[: len(group) // 2]]

    def _run(self, request: Request, group: Sequence[int], is_sequential: bool = False) -> Iterator[Run]:
        """Yields at most one run, whose files exist until the next step."""
        if not group:
            return
        abandonment.check_time()
        plan = replace(request.plan, concurrency=1) if is_sequential else request.plan
        with TemporaryDirectory(prefix="stormcellar-") as parent:
            scripts = Scripts(tuple([request.scripts[position] for position in group]), limit_s=WAIT_S)
            if (played := self.play(plan, scripts, Path(parent, "run"), request.heals)) is None:
                return
            by_name = {space.space: space for space in namespaces_in(played)}
            names = {position: Namespace.numbered(number) for number, position in enumerate(group, 1)}
            run = Run(
                played, {position: by_name[name] for position, name in names.items() if name in by_name}
            )
            under_way = [position for position, space in run.spaces.items() if space.in_doubt]
            if has_crashed(played.summary) and (len(group) == 1 or (is_sequential and under_way)):
                run = run._replace(culprit=(under_way or group)[0])
            self._on_run(run)
            yield run

    def play(self, plan: Plan, given: Scripts, folder: Path, heals: bool = False) -> PlayedRound | None:
        """Makes one run. Returns None if it `heals`, but has turned out to need a cluster."""
        if self.is_quick(plan) and not any(script.during for script in given.scripts):
            with suppress(ClusterError):
                played = self.nodes.play(plan, folder, given, heals)
                if played.trial.status != FAILED:
                    return played
            self.leave_to_clusters(plan)
        if heals:
            return None
        shutil.rmtree(folder, ignore_errors=True)
        played = play_scripts(plan, given, self._definition, folder)
        self.cluster_runs_s.append(played.seconds)
        return played


def _of_crash(played: PlayedRound) -> Observation:
    parts = played.summary.verdict.parts if played.summary else ()
    is_accepted = any(part.checker == node_crashes.NAME and part.cause is None for part in parts)
    return UNJUDGED._replace(crash=next(iter(played.trial.causes), ""), has_accepted_crash=is_accepted)


def _observation(space: NamespaceHistory, has_faults: bool) -> Observation:
    """A command without a result counts at once here, because the experiments repeat it anyway."""
    unanswered = [each for each in space.suspicions if each.severity is Severity.UNAVAILABLE]
    anomalies = {each.symptom: each for each in (*space.anomalies, *unanswered)}
    is_complete = has_faults and bool(space.executed) and not (space.undecided or space.in_doubt)
    return Observation(anomalies, is_complete, has_data=space.has_data)


def _in_runs(positions: list[int]) -> list[list[int]]:
    return [positions[start : start + SCRIPTS_MAX] for start in range(0, len(positions), SCRIPTS_MAX)]
