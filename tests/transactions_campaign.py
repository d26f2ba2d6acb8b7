"""Compares the isolation checker with brute force: which models small histories satisfy.

    python -m tests.transactions_campaign --histories 1000000 [--first 0] [--only lists] [--write FILE]

Each history is drawn from its own seed. Prints the smallest history of each kind of disagreement, and writes
them to FILE; exit 1 if there was one.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import HistoryError, Op, pair
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.transactions.models import MODELS, REAL_TIME, strongest
from tests.checkers.speed import speed
from tests.support.isolation.brute_force import satisfied
from tests.support.isolation.small_histories import small_history

KINDS = ("lists", "registers")
"""Of the histories with even and odd seeds."""
PART = 2_000


class Answers(NamedTuple):
    """The strongest models that hold; `anomalies`: those that the checker found."""

    checker: list[str]
    oracle: list[str]
    undecided: bool
    anomalies: list[str]

    @property
    def kind(self) -> tuple[tuple[str, ...], ...] | None:
        """The models that hold only by the checker, and those that hold only by the oracle."""
        if self.checker == self.oracle or self.undecided:
            return None
        only_checker = [name for name in self.checker if name not in _implied(self.oracle)]
        only_oracle = [name for name in self.oracle if name not in _implied(self.checker)]
        return tuple(only_checker), tuple(only_oracle)


def answers(history: list[Op]) -> Answers:
    """Without times, only the models that do not need them are compared."""
    has_times = any(op.time >= 0 for op in history)
    judged = {name: model for name, model in MODELS.items() if has_times or model.order != REAL_TIME}
    details = Transactions(has_times=has_times).check(history).details
    oracle = [str(model) for model in strongest(satisfied(pair(history)).intersection(judged.values()))]
    undecided = judged.keys() - _implied(details["holds"])
    undecided -= {
        name
        for name, model in judged.items()
        if any(model.implies(MODELS[each]) for each in details["breaks"])
    }
    return Answers(details["holds"], oracle, bool(undecided), sorted(details["anomalies"]))


def _implied(names: list[str]) -> frozenset[str]:
    return _implied_by(tuple(names))


@cache
def _implied_by(names: tuple[str, ...]) -> frozenset[str]:
    return frozenset(
        name for name, model in MODELS.items() if any(MODELS[each].implies(model) for each in names)
    )


def smallest(history: list[Op]) -> list[Op]:
    """The history without the transactions and accesses that its kind of disagreement does not need."""
    kind = answers(history).kind
    for smaller in _smaller(history):
        try:
            if answers(smaller).kind == kind:
                return smallest(smaller)
        except HistoryError:
            continue
    return history


def _smaller(history: list[Op]) -> Iterator[list[Op]]:
    for operation in pair(history):
        rest = [op for position, op in enumerate(history) if position not in (operation.start, operation.end)]
        yield rest
        for at in range(len(operation.invoke.value)):
            yield [
                replace(op, value=[*op.value[:at], *op.value[at + 1 :]])
                if position in (operation.start, operation.end)
                else op
                for position, op in enumerate(history)
            ]


def _without_times(history: list[Op]) -> list[Op]:
    """The sessions one after another, as files without times have them."""
    processes = list(dict.fromkeys(op.process for op in history))
    return [replace(op, time=-1) for each in processes for op in history if op.process == each]


def _may_begin_otherwise(history: list[Op]) -> bool:
    """Whether registers may have had another value than nil before the history: no read found nil."""
    accesses = [access for op in history for access in op.value if op.type == "ok" or access[0] != "r"]
    written = {(key, value) for verb, key, value in accesses if verb == "w"}
    read = {(key, value) for verb, key, value in accesses if verb == "r" and not isinstance(value, list)}
    return not read <= written and all(value is not None for _, value in read)


def compare(seeds: range) -> tuple[Counter[str], dict[Any, list[Op]]]:
    """The number of histories by their strongest models, and an example of each kind of disagreement."""
    seen: Counter[str] = Counter()
    surprises: dict[Any, list[Op]] = {}
    for seed in seeds:
        history = small_history(seed)
        if seed % 3 == 0:
            history = _without_times(history)
        if _may_begin_otherwise(history):
            continue
        found = answers(history)
        seen[", ".join(found.oracle) or "none"] += 1
        seen["(undecided)"] += found.undecided
        if found.kind:
            seen["(disagreements)"] += 1
            if found.kind not in surprises:
                surprises[found.kind] = history
    return seen, surprises


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.transactions_campaign")
    parser.add_argument("--histories", type=int, default=100_000)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--only", choices=KINDS)
    parser.add_argument("--write", type=Path)
    args = parser.parse_args()
    seeds = range(args.first, args.first + args.histories)
    if args.only:
        seeds = range(2 * args.first + KINDS.index(args.only), 2 * seeds.stop, len(KINDS))
    parts = [seeds[start : start + PART] for start in range(0, len(seeds), PART)]
    seen: Counter[str] = Counter()
    known: set[Any] = set()
    with ProcessPoolExecutor(args.jobs) as pool:
        for counted, surprises in pool.map(compare, parts):
            seen += counted
            for kind, history in surprises.items():
                if kind not in known:
                    known.add(kind)
                    _report(smallest(history), args.write)
    for models, count in seen.most_common():
        print(f"{count:>10,} {models}")
    judged = seen.total() - seen["(disagreements)"] - seen["(undecided)"]
    print(f"{judged:,} histories, {speed(judged)}; {seen['(disagreements)']:,} disagreements")
    return 1 if known else 0


def _report(history: list[Op], file: Path | None) -> None:
    found = answers(history)
    line = msgspec.json.encode(
        {"checker": found.checker, "oracle": found.oracle, "anomalies": found.anomalies, "history": history}
    )
    print(line.decode(), flush=True)
    if file is not None:
        with file.open("ab") as out:
            out.write(line + b"\n")


if __name__ == "__main__":
    sys.exit(main())
