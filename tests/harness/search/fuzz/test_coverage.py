from __future__ import annotations

from collections.abc import Iterable

from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.campaign import RAREST, Coverage


def coverage(by_seed: Iterable[tuple[int, dict[str, bool]]]) -> Coverage:
    found = Coverage()
    for seed, marks in by_seed:
        found.add(Trial(seed, "valid", "", "", 0, "", "", marks))
    return found


def test_marks_never_reached() -> None:
    runs = [(2, {"b": False, "a": False}), (1, {"a": False, "c": False}), (3, {"c": True})]
    assert coverage(runs).never() == ["a", "b"]


def test_examples_have_reached_rare_marks() -> None:
    runs = [
        (seed, {"usual": True, "rare": seed == 30, **{f"often {n}": seed < 40 for n in range(RAREST)}})
        for seed in range(100)
    ]
    examples = {coverage(runs).example(seed, 100) for seed in range(100, 300)}
    assert examples > {None, 30}
    assert examples.isdisjoint(range(40, 100))


def test_example_depends_only_on_earlier_seeds() -> None:
    runs = [(seed, {"a": seed % 3 == 0, "b": seed % 7 == 0}) for seed in range(50)]
    early, all_of_them = coverage(reversed(runs[:30])), coverage(runs)
    seeds = range(50, 70)
    assert [early.example(seed, 30) for seed in seeds] == [all_of_them.example(seed, 30) for seed in seeds]
