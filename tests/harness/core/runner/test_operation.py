"""ok, fail or info: the whole table."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.stats import GARBLED_PREFIX, client_exceptions
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import Lost, NotSent
from stormcellar.harness.core.interfaces.workload import Garbled, Steps
from stormcellar.harness.core.runner.operation import outcome_of
from stormcellar.store.core.messages import DEFINITE, Body, Cas, Done, Failed, Found, Get, Response
from stormcellar.workloads.queue import QueueWorkload
from stormcellar.workloads.register import RegisterWorkload
from tests.support.requests import Script, performed
from tests.support.requests import completion as completion_of

READ = Op(process=3, f="read", key="k")
WRITE = Op(process=3, f="write", key="k", value=5)


def completion(op: Op, answer: Any) -> Op:
    session = answer if isinstance(answer, Script) else Script(answer, answer)
    done = completion_of(RegisterWorkload("linearizable", 60), op, session)
    assert (done.process, done.f, done.key) == (op.process, op.f, op.key)
    return done


def test_answer_is_ok() -> None:
    assert completion(READ, Found(1, b"5")).type == "ok"
    assert completion(WRITE, Done(1)).type == "ok"


def test_completion_names_server_that_answered() -> None:
    session = Script(Found(1, b"5"))
    session.via = "n3"
    assert completion(READ, session).via == "n3"
    assert completion(READ, Found(1, b"5")).via is None


def test_unsent_operation_fails() -> None:
    assert completion(WRITE, NotSent("refused")).type == "fail"
    assert completion(WRITE, NotSent("refused")).error == "refused"


def test_lost_write_is_info() -> None:
    assert completion(WRITE, Lost("reset")).type == "info"
    assert completion(READ, Lost("reset")).type == "fail"


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (None, "a session answered None to a Get"),
        (
            Found(1, "5"),  # type: ignore[arg-type]
            "a session answered Found(id=1, value='5', age_ms=0, expires_ms=0, revision=0) to a Get",
        ),
        (KeyError("held"), "KeyError: 'held'"),
        (SystemExit("no license"), "SystemExit: no license"),
    ],
)
def test_invalid_session_response_is_bug(answer: Any, said: str) -> None:
    (told,) = client_exceptions([completion(READ, answer)])
    assert said in f"{told.type}: {told.message}"


@pytest.mark.parametrize("code", DEFINITE)
def test_outcome_follows_error_code(code: str) -> None:
    done = completion(WRITE, Failed(1, code, "because"))
    assert done.type == ("fail" if DEFINITE[code] else "info")
    assert done.error == code
    assert completion(READ, Failed(1, code, "because")).type == "fail"


def test_unknown_error_code_is_info() -> None:
    assert completion(WRITE, Failed(1, "meteor", "")).type == "info"


def test_outcome_of_all_cases() -> None:
    assert [outcome_of(d, c) for d in (True, False) for c in (True, False)] == [
        "fail",
        "fail",
        "fail",
        "info",
    ]


DEQUEUE = Op(process=3, f="dequeue", key="q")


def of_two_steps(*answers: Response | Exception) -> tuple[Op, list[Body]]:
    asked, done = performed(QueueWorkload("linearizable", 60), DEQUEUE, *answers)
    return done, asked


def test_operation_with_two_requests() -> None:
    done, asked = of_two_steps(Found(1, b"7,8"), Done(2))
    assert asked == [Get("q", "linearizable"), Cas("q", b"7,8", b"8", "linearizable")]
    assert (done.type, done.value) == ("ok", 7)


@pytest.mark.parametrize("answer", [Lost("reset"), NotSent("refused"), Failed(1, "timeout", "")])
def test_failure_after_first_request_only(answer: Response | Exception) -> None:
    done, _ = of_two_steps(answer)
    assert (done.type, done.value) == ("fail", None)


@pytest.mark.parametrize(
    ("answer", "outcome"),
    [
        (Lost("reset"), "info"),
        (NotSent("refused"), "fail"),
        (Failed(1, "timeout", ""), "info"),
        (Failed(1, "mismatch", ""), "fail"),
    ],
)
def test_failure_of_second_request(answer: Response | Exception, outcome: str) -> None:
    done, _ = of_two_steps(Found(1, b"7"), answer)
    assert (done.type, done.value) == (outcome, None), "and nothing of the steps in between is recorded"


@pytest.mark.parametrize("held", [b"7,x", b"\xff", b"7,,8", b"9" * 30])
def test_impossible_value_is_garbled(held: bytes) -> None:
    done, asked = of_two_steps(Found(1, held))
    assert (done.type, done.value) == ("fail", None)
    assert str(done.error).startswith(GARBLED_PREFIX)
    assert asked == [Get("q", "linearizable")]


class ReadsGarbage(RegisterWorkload):
    def steps(self, op: Op) -> Steps:
        yield Call(op.f, op.key, () if op.f == "read" else (5,))
        raise Garbled("nonsense")


@pytest.mark.parametrize(
    ("op", "answer", "outcome"), [(READ, Found(1, b"5"), "fail"), (WRITE, Done(1), "info")]
)
def test_write_with_garbled_response(op: Op, answer: Response, outcome: str) -> None:
    _, done = performed(ReadsGarbage("linearizable", 60), op, answer)
    assert (done.type, done.error) == (outcome, "garbled: nonsense")


class WritesTwice(RegisterWorkload):
    """Writes twice, with a read in between."""

    def steps(self, op: Op) -> Steps:
        yield Call("write", "k", (5,))
        yield Call("read", "k")
        yield Call("write", "k", (6,))


def test_failure_after_first_change() -> None:
    scripts: list[list[Response | Exception]] = [
        [Done(1), Lost("reset")],
        [Done(1), Found(1, b"5"), NotSent("refused")],
    ]
    for answers in scripts:
        assert performed(WritesTwice("linearizable", 60), WRITE, *answers)[1].type == "info"
