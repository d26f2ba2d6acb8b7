"""Judges the effects that are only counted, such as queued tasks and the calls of mocks.

Each is a new row of the table `Facts.effects`, whose only column is the effect's name. Their arguments are
not compared, and it is no finding if one is missing, because a refused request need not have any.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final

from stormcellar.checkers.serial.facts import Experiment, Facts, Outcome
from stormcellar.checkers.serial.findings import Discrepancy, Harm, SerialAnomaly
from stormcellar.checkers.serial.references import References

CERTAIN: Final = "certain"
DOUBTFUL: Final = "doubtful"
"""Such an effect, as that of a retry, counts in a serial order, but not in the try."""


def repeated_effects(facts: Facts, references: References) -> Iterator[SerialAnomaly]:
    """The effects that the try has more often than any play of any order. Raises `Missing`."""
    if facts.effects in facts.ignored or not (got := _count(facts, facts.got, (CERTAIN,))):
        return

    def most_in(experiments: list[Experiment]) -> Counter[str]:
        most = Counter[str]()
        for outcome in references.whole_outcomes(*experiments):
            most |= _count(facts, outcome, (CERTAIN, DOUBTFUL))
        return most

    orders = [candidate.experiment for candidate in references.whole]
    if not got - most_in(orders[:1]) or not got - most_in(orders):
        return
    usual = most_in([sample.experiment for order in orders for sample in references.repetitions(order)])
    for name in sorted(got - usual):
        error = f"extra call of {name}"
        difference = f"{name} is called {_times(got[name])}, but one at a time, {_at_most(usual[name])}"
        yield SerialAnomaly(
            "data",
            f"race: {error}",
            f"{name} is called more often than in any serial order",
            [f"  {difference}"],
            family="race",
            harm=Harm.DUPLICATE,
            differences=[Discrepancy("", difference)],
            errors=[(error, error)],
        )


def _count(facts: Facts, outcome: Outcome, values: tuple[str, ...]) -> Counter[str]:
    rows = [change.values for change in outcome.changes if change.table == facts.effects]
    names = [name for row in rows for name, value in row.items() if value in values]
    return Counter(name for name in names if f"{facts.effects}.{name}" not in facts.ignored)


def _times(count: int) -> str:
    return {1: "once", 2: "twice"}.get(count, f"{count} times")


def _at_most(count: int) -> str:
    return f"at most {_times(count)}" if count else "never"
