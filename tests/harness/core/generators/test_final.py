"""Generators for the end of a run."""

from collections import Counter

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators import clients, limit, sequence
from stormcellar.harness.core.generators.final import FAILURES_MAX, AskAll, Drain, Later
from tests.support.simulate import S, endless, quick, simulate

MS = 1_000_000
QUESTIONS = [Op(f="read", key=key) for key in "abc"]


def test_every_question_is_asked_once() -> None:
    asked = quick(clients(AskAll(QUESTIONS)), concurrency=2)
    assert [op.key for op in asked] == ["a", "b", "c"]


def test_failed_question_is_asked_again_last() -> None:
    failed = Counter()

    def fate(op):
        failed[op.key] += 1
        return MS, "fail" if op.key == "a" and failed["a"] < 4 else "ok"

    history = simulate(clients(AskAll(QUESTIONS)), fate, concurrency=1)
    assert [op.key for op in history if op.type == "invoke"] == ["a", "b", "c", "a", "a", "a"]


def test_asking_ends_after_silence() -> None:
    history = simulate(clients(AskAll(QUESTIONS, 5 * S)), lambda op: (MS, "fail"), concurrency=2)
    assert 4 * S < history[-1].time < 6 * S
    assert len(history) < 2 * 6 * 10 * 2, "a question that fails at once is not repeated at once"


def test_drain_ends_when_nothing_is_left() -> None:
    left = [3, 2, 1]
    history = []

    class Taking(Drain, frozen=True):
        def update(self, ctx, event):
            done = event.type == "ok"
            return super().update(
                ctx, Op(**{**_fields(event), "value": left.pop() if done and left else None})
            )

    history = simulate(clients(Taking("q", "pop")), lambda op: (MS, "ok"), concurrency=3)
    assert [op.f for op in history if op.type == "invoke"] == ["pop"] * 4


def test_drain_gives_up_after_failures() -> None:
    history = simulate(clients(Drain("q")), lambda op: (MS, "fail"), concurrency=3)
    assert len(history) == 2 * FAILURES_MAX


def test_later_is_made_when_it_begins() -> None:
    history = []
    source = sequence(limit(3, endless("a")), Later(lambda: limit(len(history), endless("b"))))
    for op in quick(clients(source), concurrency=1):
        history.append(op)
    assert quick(clients(Later(lambda: None))) == []
    assert [op.f for op in quick(clients(source), concurrency=1)] == ["a"] * 3 + ["b"] * 3


def _fields(op: Op) -> dict[str, object]:
    return {name: getattr(op, name) for name in op.__struct_fields__}
