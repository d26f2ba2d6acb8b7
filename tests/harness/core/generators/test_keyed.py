"""Operations on a few keys at a time."""

from collections import Counter

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators import clients
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.keyed import ANSWERS_PER_KEY, KEYS_IN_USE, Keyed
from tests.support.simulate import simulate

CTX = Context(0, (0,), (0,), {0: 0})
MS = 1_000_000


def test_keys_are_replaced_when_answered_enough() -> None:
    in_use = KEYS_IN_USE * ANSWERS_PER_KEY
    history = simulate(clients(Keyed(("read",), 1)), lambda op: (MS, "ok"), 1, 3 * in_use)
    keys = [op.key for op in history if op.type == "invoke"]
    for start in range(0, 3 * in_use, in_use):
        assert len(set(keys[start : start + in_use])) == KEYS_IN_USE
    assert len(set(keys)) == 3 * KEYS_IN_USE
    assert max(Counter(keys).values()) < 2 * ANSWERS_PER_KEY


def test_unanswered_operations_replace_no_keys() -> None:
    refused = simulate(clients(Keyed(("read", "write"), 1)), lambda op: (MS, "fail"), 2, 3000)
    assert len({op.key for op in refused}) == KEYS_IN_USE


def test_clients_write_own_keys_in_rush() -> None:
    generator, keys = Keyed(("read", "write"), 1), {0: set(), 1: set()}
    for number in range(100):
        thread = number % 2
        op, generator = generator.op(Context(5_000_000_000, (0, 1), (thread,), {0: 0, 1: 1}, rush=True))
        if op.key not in {f"k{number}" for number in range(KEYS_IN_USE)}:
            assert op.f == "write"
            keys[thread].add(op.key)
    assert [len(own) for own in keys.values()] == [1, 1]
    assert keys[0] != keys[1]


def test_cas_expects_last_seen_value() -> None:
    generator = Keyed(("cas",), 1)
    for key in range(5):
        generator = generator.update(CTX, Op(type="ok", f="read", key=f"k{key}", value=40 + key))
    op, _ = generator.op(CTX)
    assert op.value == [40 + int(op.key[1:]), 1]
