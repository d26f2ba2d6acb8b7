"""Procedures: protocols of several rounds, written as generators that read like the papers.

A procedure yields an effect and is resumed with its result; its return value is the result of the whole, for
a client's request the response. At its deadline the node resumes it with the results so far, so a procedure
checks `late()` and needs no clock. It may be closed at any wait (GeneratorExit), when its client is gone.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Mapping
from typing import Any, NamedTuple, TypeVar

from msgspec import Struct

from stormcellar.store.core.messages import ANSWERED_BY, Answer, Question, Response

A = TypeVar("A", bound=Answer)
T = TypeVar("T")


class Group(NamedTuple):
    """`need` of `peers` must agree."""

    peers: tuple[str, ...]
    need: int


class Ask(Struct, frozen=True, gc=False):
    """Send `question` to every peer of the `groups`; peers in `instead` get that question, with the same
    `rid`. Resume with the `Answers` as soon as each group has the answers of the expected kind that it needs,
    or can no longer get them; a little after the first replica finds it outdated; or at the deadline.
    `timeout_nanos` not 0: after that time at the latest, which is extended for a large answer's bytes."""

    groups: tuple[Group, ...]
    question: Question
    instead: Mapping[str, Question] = {}
    timeout_nanos: int = 0


class Linger(Struct, frozen=True, gc=False):
    """Wait up to `nanos` for the remaining answers to the latest `Ask`. Resume with those that have come
    since."""

    nanos: int


class Respond(Struct, frozen=True, gc=False):
    """Send the client its response now and continue; the return value is then ignored."""

    response: Response


class Sleep(Struct, frozen=True, gc=False):
    """Resume after `nanos`, or at the deadline. 0 lets others run."""

    nanos: int


class KeyLock(Struct, frozen=True, gc=False):
    """Acquire the lock `name` among this node's procedures, first come first served, and hold it until the
    procedure ends. At the deadline it resumes without the lock."""

    name: str


class Await(Struct, frozen=True, gc=False):
    """Call `begin` with a function, and resume with the first value that this function is called with; with
    an empty list if that is None, after `nanos`, or at the deadline."""

    begin: Callable[[Callable[[Any], None]], None]
    nanos: int


class All(Struct, frozen=True, gc=False):
    """Run `procedures` concurrently. Resume with the list of their results, in order. `timeout_nanos` not 0:
    their deadline is that much later, unless this procedure's own comes first."""

    procedures: tuple[Procedure[Any], ...]
    timeout_nanos: int = 0


ProcedureEffect = Ask | Linger | Respond | Sleep | KeyLock | Await | All
Answers = list[tuple[str, Answer]]
"""(peer, answer), in the order of arrival."""
Procedure = Generator[ProcedureEffect, Any, T]


def of_type(answers: Answers, kind: type[A]) -> list[tuple[str, A]]:
    return [(peer, answer) for peer, answer in answers if isinstance(answer, kind)]


def ask(peer: str, question: Question, timeout_nanos: int = 0) -> Procedure[Any]:
    """The answer of one node; None without one in time, or of another type."""
    answers = yield Ask((Group((peer,), 1),), question, timeout_nanos=timeout_nanos)
    return next((answer for _, answer in of_type(answers, ANSWERED_BY[type(question)])), None)


def run_all(procedures: Iterable[Procedure[T]], timeout_nanos: int = 0) -> Procedure[list[T]]:
    results: list[T] = yield All(tuple(procedures), timeout_nanos)
    return results
