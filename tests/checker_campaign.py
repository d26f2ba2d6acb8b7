"""Compares the linearizability checker with brute force, on small histories of every model: the fast paths,
the search and the stream, the completion that each reports, and whether the counterexample is minimal.

    python -m tests.checker_campaign --histories 1000000 [--first 0] [--jobs 2]

Each history is drawn from its own seed. Prints each disagreement; exit 1 if there was one.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from random import Random
from typing import Any, NamedTuple

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.linear.stream import Stream
from stormcellar.checkers.models import Model, model_named
from stormcellar.checkers.verdict import Status, Verdict
from tests.checkers.speed import speed
from tests.support.specifications import OBJECTS, REFUSED, Known, Object, explained, known

VALUES = (1, True, 2, "1", None, False, 0, [1], {"a": 1}, [["a", 1]], "a", "")
NUMBERS = ("counter", "priority-queue")
LISTED = ("set", "append-log")
ANY = "any key"
PART = 2_000


class Drawn(NamedTuple):
    object: Object
    values: list[Any]
    observe: bool
    history: list[Op]


def drawn(seed: int) -> Drawn:
    """The history of `seed`."""
    rng = Random(seed)
    kind = OBJECTS[seed % len(OBJECTS)]
    values = rng.sample(VALUES, 2) if rng.random() < 0.3 else [1, 2, 3][: rng.choice((2, 3))]
    if kind.model in NUMBERS:
        values = [1, 2, 3]
    elif "queue" in kind.model or kind.model == "stack":
        values = [value for value in values if value is not None] * 2
    keys = (None,) if rng.random() < 0.8 else ("a", "b")
    return Drawn(kind, values, rng.random() < 0.5, list(_used(rng, kind, values, keys)))


def _used(rng: Random, kind: Object, values: Sequence[Any], keys: Sequence[str | None]) -> Iterator[Op]:
    """Clients use objects, with some wrong answers."""
    states = {key: rng.choice(kind.initial(values)) for key in keys}
    crashes, lies = rng.choice(((0, 0.2), (0.15, 0.1), (0.4, 0.1), (0.1, 0)))
    asks = kind.asks(values)
    left = rng.randint(2, 7)
    free = list(range(rng.randint(1, 4)))
    asked: dict[int, Op] = {}
    answers: dict[int, Any] = {}
    said: list[Any] = [None, *([[value] for value in values] if kind.model in LISTED else values)]
    for at in range(4 * left):
        process = rng.choice([*free, *asked])
        op = asked.get(process)
        if op is None:
            if left:
                left -= 1
                free.remove(process)
                asked[process] = Op(at, at, process, "invoke", *_ask(rng, asks, keys))
                yield asked[process]
        elif process not in answers:
            outcomes = list(kind.outcomes(states[op.key], op.f, op.value))
            if outcomes and rng.random() >= crashes / 2:
                answers[process], states[op.key] = rng.choice(outcomes)
            elif rng.random() < 0.3:
                answers[process] = REFUSED
        else:
            answer = answers.pop(process)
            del asked[process]
            outcome = "fail" if answer is REFUSED or rng.random() < lies / 4 else "ok"
            if rng.random() < crashes:
                outcome = "info"
            free.append(process if outcome != "info" else process + 10)
            if outcome == "ok" and op.f in model_named(kind.model).answers | {"txn"}:
                said.append(answer)
                answer = _lie(rng, kind, op, answer, values, said) if rng.random() < lies else answer
            value = answer if outcome == "ok" else op.value
            yield Op(at, at, process, outcome, op.f, op.key, value)


def _ask(
    rng: Random, asks: Sequence[tuple[str, Any]], keys: Sequence[str | None]
) -> tuple[str, str | None, Any]:
    f, value = rng.choice(asks)
    return f, rng.choice(keys), value


def _lie(rng: Random, kind: Object, op: Op, answer: Any, values: Sequence[Any], said: Sequence[Any]) -> Any:
    """Another answer of the same shape."""
    if op.f == "contains":
        return [answer[0], not answer[1]]
    if op.f == "txn":
        # A register only gets one of the values, even if that is a list, because the oracle tries no other
        # initial ones, and the model accepts any.
        has_lists = kind.model == "list-append"
        return [
            [
                *step[:2],
                [rng.choice(values)] if has_lists and isinstance(step[2], list) else rng.choice(values),
            ]
            if step[0] == "r"
            else step
            for step in answer
        ]
    alike = [each for each in said if each is None or isinstance(each, list) == isinstance(answer, list)]
    return (
        rng.choice(alike)
        if answer is None or not isinstance(answer, int)
        else rng.choice([*alike, answer + 1])
    )


def first_wrong(case: Drawn, foresee: bool, key: str | None = ANY) -> int | None:
    """The position of the first completion that no order explains."""
    for position, op in enumerate(case.history):
        if op.type != "invoke" and key in (ANY, op.key):
            objects = known(case.history, position, case.observe, foresee)
            if not _explained(case, objects.get(op.key, [])):
                return position
    return None


def _explained(case: Drawn, operations: Sequence[Known]) -> bool:
    return explained(operations, case.object.initial(case.values), case.object.outcomes)


def disagreements(case: Drawn) -> list[str]:
    """Describes each difference between the checker and the oracle."""
    failed_cas = "observe" if case.observe else "ignore"
    model = model_named(case.object.model)
    searched = model_named(case.object.model)
    searched.__class__ = _without_paths(type(model))
    found = []
    for way, each in (("automatic", model), ("search", searched)):
        verdict = Linearizable(each, failed_cas=failed_cas).check(case.history)
        key = verdict.details.get("key", ANY)
        blamed, wrong = verdict.details.get("blocked_at"), first_wrong(case, foresee=True, key=key)
        if blamed != wrong or verdict.status is not (Status.VALID if wrong is None else Status.INVALID):
            found.append(f"{way}: {verdict.status.value} at event {blamed}, not {wrong}")
        elif wrong is not None:
            found += [f"{way}: {wrong}" for wrong in _not_minimal(case, verdict)]
    return found + _streamed(case, Stream(model, failed_cas=failed_cas))


def _streamed(case: Drawn, stream: Stream) -> list[str]:
    wrong = first_wrong(case, foresee=False)
    found = next((at for at, op in enumerate(case.history) if stream.feed(op) is not None), None)
    verdict = stream.finish()
    if found != wrong or verdict.status is not (Status.VALID if wrong is None else Status.INVALID):
        return [f"stream: {verdict.status.value} at event {found}, not {wrong}"]
    if found is None:
        return []
    known_then = case._replace(history=case.history[: found + 1])
    first = first_wrong(known_then, foresee=True, key=verdict.details["key"])
    blamed = verdict.details["blocked_at"]
    return [] if blamed == first else [f"stream: event {blamed} is blamed, not {first}"]


@cache
def _without_paths(model: type[Model]) -> type[Model]:
    """The model without its fast path."""
    return type(model.__name__, (model,), {})


def _not_minimal(case: Drawn, verdict: Verdict) -> list[str]:
    """The listed operations contradict each other whether or not others happened; and each is needed: without
    it the rest is possible, or the answer of another one has no cause."""
    details = verdict.details
    if not details["minimal"]:
        return ["not minimal"]
    listed = {each["start"] for each in details["operations"]}
    every = known(case.history, details["blocked_at"], case.observe, foresee=True)[details["key"]]
    perhaps = [each.perhaps() for each in every if each.start not in listed]
    some = [each for each in every if each.start in listed]

    def answered(one: Known, others: Sequence[Known]) -> bool:
        return _explained(case, [one, *(each.forgotten() for each in others if each is not one)])

    if _explained(case, some + perhaps):
        return [f"{sorted(listed)} are no contradiction"]
    if case.object.model not in LISTED and not all(
        answered(one, some) for one in some if answered(one, every)
    ):
        return [f"{sorted(listed)} hide what led to an answer"]
    idle = []
    for one in some:
        rest = [each for each in some if each is not one]
        if not _explained(case, [*rest, one.perhaps(), *perhaps]) and all(
            answered(each, rest) for each in rest
        ):
            idle.append(one.start)
    return [f"{sorted(listed)} do not need {idle}"] if idle else []


def compare(first: int, count: int) -> tuple[Counter[str], list[str]]:
    """The number of histories of each model and verdict, and the disagreements."""
    seen: Counter[str] = Counter()
    surprises = []
    for seed in range(first, first + count):
        case = drawn(seed)
        wrong = disagreements(case)
        seen[case.object.model] += 1
        if wrong:
            text = b"\n".join(map(msgspec.json.encode, case.history)).decode()
            surprises.append(
                f"seed {seed}, {case.object.model}, observe={case.observe}: {'; '.join(wrong)}\n{text}"
            )
    return seen, surprises


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.checker_campaign")
    parser.add_argument("--histories", type=int, default=100_000)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--jobs", type=int, default=2)
    args = parser.parse_args()
    parts = range(args.first, args.first + args.histories, PART)
    sizes = [min(PART, args.first + args.histories - part) for part in parts]
    seen: Counter[str] = Counter()
    surprises = 0
    with ProcessPoolExecutor(args.jobs) as pool:
        for counted, found in pool.map(compare, parts, sizes):
            seen += counted
            surprises += len(found)
            for surprise in found:
                print(surprise, flush=True)
    for model, count in sorted(seen.items()):
        print(f"{model:<20} {count:>10,}")
    print(f"{seen.total():,} histories, {speed(seen.total())}; {surprises} surprises")
    return 1 if surprises else 0


if __name__ == "__main__":
    sys.exit(main())
