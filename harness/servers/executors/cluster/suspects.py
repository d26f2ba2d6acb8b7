"""Plays again, alone, whatever a run has seen but could not judge.

A command may time out because the machine is busy, and replicas may differ because the time was over. Neither
proves a bug, and neither may pass in silence. If it repeats on a fresh cluster, it is a failure like any
other. Otherwise the search reports it, and keeps the files of its round.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from stormcellar.checkers.convergence import COPIES, Convergence
from stormcellar.checkers.dumps.namespaces import REPETITIONS, Anomaly, NamespaceHistory
from stormcellar.checkers.dumps.records import Script, Scripts
from stormcellar.harness.one_run.analysis.cut_short import SO_FAR
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import PlayedRound, play_rounds
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.shrink.namespaces import plan_for, play_scripts, without_moments


class Suspect(NamedTuple):
    """Something in a round that needs a repetition. Without an `anomaly`, the whole round is repeated. The
    `witnesses` are scripts that have worked, and so show whether the fresh cluster serves at all."""

    symptom: str
    summary: str
    played: PlayedRound
    anomaly: Anomaly | None = None
    witnesses: tuple[Script, ...] = ()

    def repeat(self, definition: Definition, folder: Path) -> PlayedRound:
        """Raises `Overdue` and `ClusterError`."""
        if self.anomaly is None:
            with Tries(definition) as tries:
                return list(play_rounds(self.played.rounds.only([]), tries, folder))[-1]
        plan = plan_for(self.played.rounds.plans[-1], self.anomaly.follows_fault)
        script = self.anomaly.script
        if self.played.is_reread or not plan.faults:
            script = without_moments(script)
        return play_scripts(plan, Scripts((*self.witnesses, *[script] * REPETITIONS)), definition, folder)


def suspects_of(played: PlayedRound, spaces: Collection[NamespaceHistory]) -> list[Suspect]:
    """The suspects of a round with these namespaces, those with the fewest commands first."""
    sound = [space.script.before for space in spaces if space.script.before and not space.in_doubt]
    witnesses = tuple([Script(commands[:1]) for commands in sound[:1]])
    anomalies = [each for space in spaces for each in space.suspicions]
    suspects = [
        Suspect(each.symptom, f"in {each.space}, {each.outline or each.sentence}", played, each, witnesses)
        for each in sorted(anomalies, key=lambda each: len(each.script.commands))
    ]
    for part in played.summary.verdict.parts if played.summary else ():
        if part.checker in (Convergence.name, COPIES) and SO_FAR in part.details:
            suspects.append(Suspect(part.checker, f"when the time was over, {part.details[SO_FAR]}", played))
    return suspects
