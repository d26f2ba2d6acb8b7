"""What becomes of a pair if its batch is killed in the middle of a step. It never counts as covered.

We kill the batch because nothing else stops the application, a restore and the judge alike. A new batch
takes over the other pairs.
"""

from __future__ import annotations

from stormcellar.harness.races.model.pairs import Pair
from stormcellar.harness.races.model.results import UNPLANNED, PairResult, Underway
from stormcellar.harness.races.report.verdict import SuiteResult


def leave(result: SuiteResult, step: Underway) -> None:
    """Leaves a step that has outlasted the time limit to the next command. That begins with a possible race,
    but puts any other step among its repetitions, or else one slow pair could use up each command."""
    pair, own = _noted(result, step)
    own.left = own.left or [UNPLANNED]
    own.standing.was_abandoned = True
    result.notes.append(
        f"The search of {_routes(pair)} was abandoned, because one step lasted well beyond --races-time. "
        "If that happens again, allow more time, or let its test do less."
    )


def give_up(result: SuiteResult, step: Underway, limit_s: float) -> None:
    """Ends the search of a pair whose step takes too long for any command. If that is a request with itself,
    its other pairs end, too, because each of them would take as long."""
    pair, own = _noted(result, step)
    blocked = [own]
    if pair.kind == "itself":
        for other in result.waiting:
            if pair.first.id in (other.first.id, other.second.id):
                blocked.append(result.results.setdefault(other.digest, PairResult(other.digest)))
    reason = f"one step of its search took more than {limit_s:g} s; let its test do less, or leave it out"
    for each in blocked:
        each.gaps[_routes(pair)] = reason
        each.left, each.again = [], set()


def _noted(result: SuiteResult, step: Underway) -> tuple[Pair, PairResult]:
    pair = next(pair for pair in result.pairs.chosen if pair.digest == step.digest)
    own = result.results.setdefault(step.digest, PairResult(step.digest))
    own.again |= step.unsettled.keys() - own.done
    own.unsettled |= step.unsettled
    result.work.searched.add(step.digest)
    return pair, own


def _routes(pair: Pair) -> str:
    return " with ".join(dict.fromkeys([pair.first.route, pair.second.route]))
