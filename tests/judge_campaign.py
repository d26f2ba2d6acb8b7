"""Tests our verdicts and figures on generated systems, whose truth is known (`tests/support/replicated/`).

    python -m tests.judge_campaign --systems 10000 [--first 0] [--jobs 2]
    python -m tests.judge_campaign --explain 526

It prints each wrong verdict, and shrinks the first of each kind. It exits with 1 if there was one, or if too
many sound systems got no verdict.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from typing import NamedTuple

from tests.support.replicated.cases import explained, generated, judged
from tests.support.replicated.figures import FIGURES, known_figures
from tests.support.replicated.truth import Wrong
from tests.support.replicated.undoing import UNDOINGS

UNKNOWN_SHARE_MAX = 0.05
"""Of the sound systems with a complete description. A judge that never decides would never be wrong."""
SAMPLE_MIN = 100
"""The share of fewer systems than this says too little."""


class Outcome(NamedTuple):
    seed: int
    status: str
    wrong: Wrong | None
    is_sound: bool
    has_complete_description: bool
    has_hidden_loss: bool
    """Whether it is valid with a warning, because nothing in the run could show its loss."""
    figures: Counter[tuple[str, bool]]
    """The number of its incidents' figures, by their names and whether they are known."""


def outcome_of(seed: int) -> Outcome:
    case = generated(seed)
    try:
        played, truth, wrong = judged(case)
    except Exception as error:
        error.add_note(f"the seed was {seed}: {case}")
        raise
    status = played.run.status
    has_hidden_loss = status == "valid" and wrong is None and truth.lost > 0
    is_complete, figures = case.design.has_complete_description, known_figures(played)
    return Outcome(seed, status, wrong, truth.is_sound, is_complete, has_hidden_loss, figures)


def verdicts_on_sound(outcomes: Sequence[Outcome], has_complete_description: bool = True) -> Counter[str]:
    sound = [outcome for outcome in outcomes if outcome.is_sound]
    return Counter(each.status for each in sound if each.has_complete_description == has_complete_description)


def is_decisive(verdicts: Counter[str]) -> bool:
    return verdicts["unknown"] <= UNKNOWN_SHARE_MAX * verdicts.total()


def in_words(verdicts: Counter[str]) -> str:
    return ", ".join(f"{count} {status}" for status, count in verdicts.most_common()) or "none"


def explain(seed: int) -> None:
    case = generated(seed)
    result = judged(case)
    print(f"{case}\n{result}" if result.wrong is None else explained(case, result.wrong), flush=True)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--systems", type=int, default=1000)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--jobs", type=int, default=None)
    parser.add_argument("--explain", type=int, metavar="SEED", help="show what happens in this case alone")
    parser.add_argument("--undo", choices=UNDOINGS, help="find a seed that notices if this rule is undone")
    options = parser.parse_args(arguments)
    seeds = range(options.first, options.first + options.systems)
    if options.undo is not None:
        with UNDOINGS[options.undo].undone():
            seed = next((seed for seed in seeds if outcome_of(seed).wrong), None)
        print("no seed notices it" if seed is None else f"seed {seed} notices it")
        return 1 if seed is None else 0
    if options.explain is not None:
        explain(options.explain)
        return 0
    outcomes, wrong = list[Outcome](), Counter[Wrong]()
    with ProcessPoolExecutor(options.jobs) as pool:
        for outcome in pool.map(outcome_of, seeds):
            outcomes.append(outcome)
            if outcome.wrong is not None:
                wrong[outcome.wrong] += 1
                print(f"seed {outcome.seed}: {outcome.wrong.value}", flush=True)
                if wrong[outcome.wrong] == 1:
                    explain(outcome.seed)
    complete = verdicts_on_sound(outcomes)
    print(f"sound, with a complete description: {in_words(complete)}")
    print(f"sound, without primaries or via: {in_words(verdicts_on_sound(outcomes, False))}")
    print(f"not sound: {in_words(Counter(each.status for each in outcomes if not each.is_sound))}")
    hidden = sum(outcome.has_hidden_loss for outcome in outcomes)
    print(f"valid with a warning, because neither primaries nor via could show their loss: {hidden}")
    figures = sum([outcome.figures for outcome in outcomes], Counter[tuple[str, bool]]())
    for name in FIGURES:
        print(f"{name}: {figures[name, True]} known, {figures[name, False]} unknown")
    print(f"{len(outcomes)} systems from seed {options.first}, {wrong.total()} wrong verdicts or figures")
    is_undecided = complete.total() >= SAMPLE_MIN and not is_decisive(complete)
    if is_undecided:
        print(f"more than {UNKNOWN_SHARE_MAX:.0%} of the sound ones with a complete description are unknown")
    return 1 if wrong or is_undecided else 0


if __name__ == "__main__":
    sys.exit(main())
