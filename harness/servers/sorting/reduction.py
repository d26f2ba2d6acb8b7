"""The experiments that make a failure smaller: fewer commands, fewer faults, and a plainer cluster."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.search.shrink.candidates import Candidate, Line, ScriptShrinker, as_script
from stormcellar.harness.search.shrink.moves import deletions
from stormcellar.harness.search.shrink.namespaces import without_moments
from stormcellar.harness.search.shrink.shrinker import halving
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.sorting.experiments import Clue, Experiment, Observation, Request
from stormcellar.harness.servers.sorting.removal import struck, suspected_beginnings
from stormcellar.harness.servers.sorting.vocabulary import Vocabulary

TRIES: Final = 2
"""A plainer plan or script must fail this many times in a row to take the place of the original."""


class Reduction:
    """The shrinking of one failure. `clue` is its smallest form so far, and `seen` has what each candidate
    has shown. A candidate does not count if one of the `suspects` strikes in it, because a rare bug would
    otherwise shrink into a known one with the same symptom."""

    def __init__(self, clue: Clue, suspects: Sequence[Defect] = (), tries: int = TRIES) -> None:
        self.clue = clue
        self.seen: dict[Script, Observation] = {}
        self._suspects, self._tries = suspects, tries

    def move_to_first_of(self, plans: Sequence[Plan]) -> Experiment[bool]:
        """Returns whether it fails reliably in any of these plans."""
        for plan in plans:
            if (yield from self._take(moved(self.clue, plan))):
                return True
        return False

    def delete_commands(self, vocabulary: Vocabulary, width: int) -> Experiment[bool]:
        """Tries `width` candidates in each run. Returns whether the failure has come back at all."""
        shrinker = ScriptShrinker(self.clue.script, vocabulary.by_verb)
        self.seen.clear()
        while not shrinker.is_finished:
            candidates = shrinker.candidates(width)
            outcomes = yield from self._fail(self.clue.plan, [as_script(each) for each in candidates])
            shrinker.learn([each for each, fails in zip(candidates, outcomes, strict=True) if fails])
            self.clue = self.clue._replace(script=as_script(shrinker.best))
        return shrinker.has_repeated

    def delete_in_turn(self) -> Experiment[None]:
        """Tries the last command alone, and then deletes halves, with one candidate in each run."""
        lines = ScriptShrinker(self.clue.script).best
        if len(lines) < 2 or (yield from self._take(self.clue._replace(script=as_script(lines[-1:])))):
            return
        steps = halving(lines, lines, _without, needs_some=True)
        with suppress(StopIteration):
            fewer = next(steps)
            while True:
                fails = bool(fewer) and (yield from self._take(self.clue._replace(script=as_script(fewer))))
                fewer = steps.send(fewer if fails else None)

    def delete_faults(self) -> Experiment[None]:
        """Leaves only the faults and the client's behaviours that it needs."""
        needed = set[str]()
        while untried := [each for each in deletions(self.clue.plan, 0.0).items() if each[0] not in needed]:
            part, plan = untried[0]
            smaller = self.clue._replace(plan=plan) if plan.faults else moved(self.clue, plan)
            if not (yield from self._take(smaller)):
                needed.add(part)

    def _take(self, clue: Clue) -> Experiment[bool]:
        fails = all((yield from self._fail(clue.plan, [clue.script] * self._tries)))
        if fails:
            self.clue = clue
        return fails

    def _fail(self, plan: Plan, scripts: Sequence[Script]) -> Experiment[list[bool]]:
        observations = yield Request(plan, scripts)
        self.seen.update(zip(scripts, observations, strict=True))
        shown = [seen.shows(self.clue.symptom) for seen in observations]
        cuts = {
            script: suspected_beginnings(script, self._suspects)
            for script, fails in zip(scripts, shown, strict=True)
            if fails
        }
        known = set()
        if distinct := list(dict.fromkeys(cut for own in cuts.values() for cut in own)):
            of_cuts = zip(distinct, (yield Request(plan, distinct)), strict=True)
            known = {cut for cut, seen in of_cuts if struck(cut, seen, self._suspects)}
        return [fails and known.isdisjoint(cuts[each]) for each, fails in zip(scripts, shown, strict=True)]


def _without(lines: Candidate, gone: Sequence[Line]) -> Candidate:
    return tuple([line for line in lines if line not in gone])


def moved(clue: Clue, plan: Plan) -> Clue:
    """The same commands in another plan, in which they all come before the faults."""
    return clue if plan == clue.plan else Clue(plan, without_moments(clue.script), clue.symptom)
