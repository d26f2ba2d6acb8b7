"""The messages that the operations of a workload send to the bundled store."""

from __future__ import annotations

from typing import Any

from stormcellar.checkers.history import Op
from stormcellar.harness.bundled_store.calls import StoreCalls, message
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.runner.operation import perform
from stormcellar.store.core.messages import Body, Response


class Script:
    """A session that returns or raises the given answers in turn, and keeps the requests."""

    via: str | None = None

    def __init__(self, *answers: Any) -> None:
        self._answers = list(answers)
        self.asked: list[Body] = []

    async def request(self, body: Body, timeout_s: float) -> Response:
        self.asked.append(body)
        answer = self._answers.pop(0)
        if isinstance(answer, BaseException):
            raise answer
        return answer

    async def close(self) -> None:
        pass


def first_request(work: Workload, op: Op) -> Body:
    return message(next(work.steps(op))._replace(level=work.level))


def completion(work: Workload, op: Op, session: Script) -> Op:
    coroutine = perform(work, StoreCalls(session), op, 1.0)
    try:
        coroutine.send(None)
    except StopIteration as end:
        done: Op = end.value
        return done
    raise AssertionError("a scripted session answers at once")


def performed(work: Workload, op: Op, *answers: Any) -> tuple[list[Body], Op]:
    """All requests of the operation, and its completion."""
    session = Script(*answers)
    return session.asked, completion(work, op, session)
