from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Generator
from stormcellar.store.core.messages import Cas, Done, Found, Get, Put
from stormcellar.workloads.register import RegisterWorkload
from tests.support.requests import first_request, performed

CTX = Context(0, (0,), (0,), {0: 0})


def some(level: str, count: int, seed: int = 1) -> list[Op]:
    """The first operations, each completed at once by a store on which everything succeeds."""
    generator = RegisterWorkload(level, 60).generator(seed)
    ops = []
    for _ in range(count):
        answer = generator.op(CTX)
        assert isinstance(answer, tuple)
        op, rest = answer
        assert rest is not None
        ops.append(op)
        generator = rest.update(CTX, op).update(
            CTX, Op(type="ok", process=0, f=op.f, key=op.key, value=op.value)
        )
    return ops


def test_register_operations_by_level() -> None:
    assert set(Counter(op.f for op in some("linearizable", 100))) == {"read", "write", "cas"}
    assert set(Counter(op.f for op in some("quorum", 100))) == {"read", "write"}


def test_register_values_are_unique() -> None:
    written = [
        op.value[1] if op.f == "cas" else op.value for op in some("linearizable", 2000) if op.f != "read"
    ]
    assert len(set(written)) == len(written)


def test_cas_expects_last_value() -> None:
    latest: dict[str | None, int] = {}
    for op in some("linearizable", 1000):
        if op.f == "cas":
            assert op.value[0] == latest.get(op.key)
        if op.f != "read":
            latest[op.key] = op.value[1] if op.f == "cas" else op.value


@given(st.integers(0, 2**63 - 1), st.integers(0, 30))
def test_register_generator_is_pure(seed: int, count: int) -> None:
    generator = RegisterWorkload("linearizable", 60).generator(seed)
    for _ in range(count):
        answer = generator.op(CTX)
        assert answer == generator.op(CTX)
        assert isinstance(answer, tuple)
        assert answer[1] is not None
        generator = answer[1]
    assert generator.op(CTX._replace(free=())) is PENDING


@pytest.mark.parametrize(
    ("op", "body"),
    [
        (Op(f="read", key="k"), Get("k", "linearizable")),
        (Op(f="write", key="k", value=7), Put("k", b"7", "linearizable")),
        (Op(f="cas", key="k", value=[7, 8]), Cas("k", b"7", b"8", "linearizable")),
        (Op(f="cas", key="k", value=[None, 8]), Cas("k", None, b"8", "linearizable")),
    ],
)
def test_requests_of_register_operations(op: Op, body: object) -> None:
    assert first_request(RegisterWorkload("linearizable", 60), op) == body


def test_completions_of_register_operations() -> None:
    register = RegisterWorkload("linearizable", 60)
    assert performed(register, Op(f="read", key="k"), Found(1, b"12"))[1].value == 12
    assert performed(register, Op(f="read", key="k"), Found(1, None))[1].value is None
    assert performed(register, Op(f="write", key="k", value=3), Done(1))[1].type == "ok"
    assert register.is_read_only(Op(f="read"))
    assert not register.is_read_only(Op(f="cas", value=[1, 2]))


def _after(generator: Generator) -> Iterator[Op]:
    """The first operations, without completions."""
    while True:
        answer = generator.op(CTX)
        assert isinstance(answer, tuple)
        assert answer[1] is not None
        op, generator = answer
        yield op


@pytest.mark.parametrize("data", [b"", b"012", b"+1", b"1_2", b" 1", b"\xff\x00", b"garbage", b"1" * 9999])
def test_unwritten_value_is_found_invalid(data: bytes) -> None:
    register = RegisterWorkload("linearizable", 60)
    read = performed(register, Op(process=0, f="read", key="r0"), Found(1, data))[1]
    assert (read.type, isinstance(read.value, str)) == ("ok", True)
    checker, _ = register.checkers()
    assert checker.check([Op(process=0, f="read", key="r0"), read]).status is Status.INVALID
    cas = next(
        op for op in _after(register.generator(1).update(CTX, read)) if op.f == "cas" and op.key == "r0"
    )
    assert cas.value[0] is None, "no cas can expect it"


def test_stale_read_among_many_keys() -> None:
    history = []
    for index, key in enumerate(f"r{i}" for i in range(20)):
        for f, value in [("write", index), ("read", index)]:
            for kind in ("invoke", "ok"):
                history.append(Op(process=0, type=kind, f=f, key=key, value=value))  # type: ignore[arg-type]
    checker, _ = RegisterWorkload("linearizable", 60).checkers()
    assert checker.check(history).status is Status.VALID
    history += [Op(process=0, type=kind, f="read", key="r7", value=None) for kind in ("invoke", "ok")]  # type: ignore[arg-type]
    assert checker.check(history).status is Status.INVALID
