"""The experiments that tell whether a known defect explains a failure.

The *removal* plays the script without the guilty commands of the suspects. Whatever still fails has another
reason. But a bug may need such a command as its preparation, as a lost `COPY` needs an `OPEN`. So the *audit*
also plays the script up to each of those commands, to see whether it begins to fail right there.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.sorting.experiments import Clue, Experiment, Observation, Request, beginning

FIRST_CUTS: Final = 4
"""The beginnings in the first run of an audit. Each further run has four times as many."""
AUDITS_MAX: Final = 3
"""For one script in which an accepted bug strikes again and again."""


class Onset(NamedTuple):
    """The command at which a known defect has struck."""

    defect: Defect
    command: str


def trace(clue: Clue, suspects: Sequence[Defect], audits: bool) -> Experiment[Defect | Clue | None]:
    """Returns the suspect that explains the failure, or a clue that none of them explains. It returns None
    if the failure has not come back, because a removal then proves nothing."""
    commands = clue.script.commands
    present = [each for each in suspects if any(map(each.suspects, commands))]
    if not present:
        return clue
    rest = _without(clue.script, [each for each in commands if is_suspected(each, present)])
    whole, removed = yield Request(clue.plan, [clue.script, rest])
    if removed.shows(clue.symptom):
        return clue._replace(script=rest)
    if not (whole.shows(clue.symptom) and removed.is_complete):
        return None
    if not audits:
        return present[0]
    explanation = None
    for _ in range(AUDITS_MAX):
        onset = yield from _audit(clue, present)
        if not isinstance(onset, Onset):
            return onset or explanation
        explanation = onset.defect
        if not explanation.accepted_by:
            break
        clue = clue._replace(script=_without(clue.script, [onset.command]))
        if clue.script == rest or not (yield Request(clue.plan, [clue.script]))[0].shows(clue.symptom):
            break
    return explanation


def is_suspected(command: str, suspects: Sequence[Defect]) -> bool:
    return any(each.suspects(command) for each in suspects)


def suspected_beginnings(script: Script, suspects: Sequence[Defect]) -> list[Script]:
    """Those that end in a command of one of the suspects."""
    numbered = enumerate(script.commands, 1)
    return [beginning(script, length) for length, command in numbered if is_suspected(command, suspects)]


def struck(script: Script, seen: Observation, suspects: Sequence[Defect]) -> Defect | None:
    """The suspect whose command ends this script, and whose symptoms it has shown."""
    for defect in suspects:
        if defect.suspects(script.commands[-1]) and any(map(seen.shows, defect.symptoms)):
            return defect
    return None


def _audit(clue: Clue, suspects: Sequence[Defect]) -> Experiment[Onset | Clue | None]:
    """Cuts the script before and after each suspected command, and returns what the first failing cut
    shows."""
    ends = [len(each.commands) for each in suspected_beginnings(clue.script, suspects)]
    lengths = sorted({*ends, *[end - 1 for end in ends], len(clue.script.commands)} - {0})
    cuts, width = [beginning(clue.script, length) for length in lengths], FIRST_CUTS
    while cuts:
        observations = yield Request(clue.plan, cuts[:width])
        for cut, seen in zip(cuts, observations, strict=False):
            if (defect := struck(cut, seen, suspects)) is not None:
                return Onset(defect, cut.commands[-1])
            if seen.shows(clue.symptom):
                return clue._replace(script=cut)
            if not seen.is_complete:
                return None
        cuts, width = cuts[width:], 4 * width
    return None


def _without(script: Script, commands: Collection[str]) -> Script:
    parts = script.before, script.during, script.after
    return Script(*[tuple([each for each in part if each not in commands]) for part in parts])
