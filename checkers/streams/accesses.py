"""Reads the sends and polls in the operations on logs, and refuses values of another shape."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from stormcellar.checkers.formats.edn import edn
from stormcellar.checkers.history import OpPair
from stormcellar.checkers.models import Value, frozen
from stormcellar.checkers.shapes import (
    AMOUNT,
    ANYTHING,
    NIL,
    NUMBER,
    WHOLE,
    Either,
    ListOf,
    MapOf,
    Misfit,
    Row,
    Shape,
    Simple,
    demand_answer,
    demand_request,
    refusal_of_answer,
)

UNTOLD: Final = -1
"""The offset of a sent message if the system does not report it."""
NAMES: Final = {
    "send": "an append to",
    "poll": "a poll of",
    "follow": "a subscription to",
    "project": "a read model of",
    "txn": "a transaction on",
}
"""The operations that send or poll messages, with the words that come before the name of a log."""
ASSIGN: Final = "assign"
SUBSCRIBE: Final = "subscribe"
_IS_SEND: Final = {"send": True, ":send": True, "poll": False, ":poll": False}


class Placed(NamedTuple):
    """A message and its offset, as `seen` by an operation. `time_ms`: the system's time of the append."""

    offset: int
    message: Value
    seen: OpPair
    time_ms: float | None = None


class Access(NamedTuple):
    """One message that an operation sent to a log, or those that one of its polls got from it, in their
    order. `after` is the offset that the request named, if any. A poll `continues` if its request named no
    log, because it then begins at the position of its consumer."""

    key: str
    placed: list[Placed]
    operation: OpPair
    after: int | None
    is_send: bool = False
    continues: bool = False


def accesses_of(operation: OpPair) -> Iterator[Access]:
    """The accesses of an operation with any outcome. A transaction that has failed or crashed may have
    recorded its offsets and its polls so far."""
    f, is_ok = operation.f, operation.outcome == "ok"
    requests, answers = operation.invoke.value, operation.answer
    if operation.outcome == "fail" and _REQUESTS[f].misfit(requests):
        return  # the system has rightly refused it
    demand_request(operation, _REQUESTS[f])
    requests = requests or ()
    if not is_ok and (not isinstance(answers, (list, tuple)) or not answers or answers == requests):
        yield from (_unanswered_send(operation, request) for request in requests if _is_send(f, request))
        return
    demand_answer(operation, _ANSWERS[f] if is_ok else _PARTIAL_ANSWERS[f])
    for number, answer in enumerate(answers):
        request = requests[number] if number < len(requests) else ()
        if _is_send(f, answer):
            yield _send(operation, request, answer)
        elif len(answer) > 1 and isinstance(answer[1], dict):
            yield from _polls(operation, request, answer[1])
    for request in requests[len(answers) :]:
        if _is_send(f, request):
            yield _unanswered_send(operation, request)


def has_unrecorded_poll(operation: OpPair) -> bool:
    """Whether it has an unknown outcome, and may have moved its consumer past messages that it does not
    show."""
    if operation.outcome != "info" or operation.f not in NAMES:
        return False
    answers = operation.answer if isinstance(operation.answer, (list, tuple)) else ()
    for number, request in enumerate(operation.invoke.value or ()):
        if not _is_send(operation.f, request) and _continues(request):
            answer = answers[number] if number < len(answers) else request
            if not any(isinstance(part, dict) for part in answer):
                return True
    return False


def named_logs(operation: OpPair) -> set[str]:
    """The logs of an `assign` or a `subscribe`."""
    demand_request(operation, _LOGS)
    return set(map(_key, operation.invoke.value or ()))


def rebalanced_logs(operation: OpPair) -> set[str]:
    """The logs that the consumer has gained or lost during the operation."""
    events = operation.completion and operation.completion.rebalance_log
    logs: set[str] = set()
    for event in events if isinstance(events, list) else ():
        keys = event.get(":keys", event.get("keys")) if isinstance(event, dict) else None
        logs.update(map(_key, keys if isinstance(keys, list) else ()))
    return logs


def _key(key: Any) -> str:
    """The name of a log, spelled as it is in the map of a poll."""
    return str(key) if type(key) in (str, int) else edn(key)


def _is_send(f: str, step: Any) -> bool:
    """Whether a step of an operation is a send. Without one of the usual verbs, the operation decides."""
    verb = step[0] if isinstance(step, (list, tuple)) and step else None
    return _IS_SEND.get(verb, f == "send") if isinstance(verb, str) else f == "send"


def _unanswered_send(operation: OpPair, request: Any) -> Access:
    placed = Placed(UNTOLD, frozen(request[2]), operation)
    return Access(_key(request[1]), [placed], operation, _condition(request), is_send=True)


def _send(operation: OpPair, request: Any, answer: Any) -> Access:
    """The answer has an offset and a message, or else it repeats the message of the request."""
    sent = answer[2]
    is_repeated = len(request) > 2 and sent == request[2]
    if is_repeated and (operation.outcome != "ok" or _APPENDED.misfit(sent)):
        return _unanswered_send(operation, request)
    if misfit := _APPENDED.misfit(sent):
        raise refusal_of_answer(operation, misfit.within("the appended message"))
    offset, message, *time = sent
    time_ms = _time_ms(time[0]) if time else None
    placed = Placed(UNTOLD if offset is None else offset, frozen(message), operation, time_ms)
    return Access(_key(answer[1]), [placed], operation, _condition(request), is_send=True)


def _condition(request: Any) -> int | None:
    return request[3] if len(request) == 4 else None


def _continues(request: Any) -> bool:
    return len(request) < 2 or request[1] is None


def _polls(operation: OpPair, request: Any, by_key: dict[Any, Any]) -> Iterator[Access]:
    after = request[2] if len(request) == 3 else None
    continues = _continues(request)
    for key, messages in by_key.items():
        placed = [
            Placed(offset, frozen(message), operation, _time_ms(time[0]) if time else None)
            for offset, message, *time in messages
        ]
        yield Access(_key(key), placed, operation, after, continues=continues)
    if not continues and not by_key:
        yield Access(_key(request[1]), [], operation, after)


def _time_ms(time: Any) -> float | None:
    """The time of an append, which may be a number, its digits or an ISO date. None for anything else."""
    if not isinstance(time, str):
        return time if AMOUNT.accepts(time) else None
    try:
        if time.replace(".", "", 1).isdecimal():
            return _time_ms(float(time) if "." in time else int(time))
        date = datetime.fromisoformat(time)
    except ValueError:
        return None
    return date.replace(tzinfo=date.tzinfo or UTC).timestamp() * 1000


class _Messages(Shape):
    """The messages that a poll returned. They are most of a history, so the usual ones take a shortcut."""

    def misfit(self, value: Any) -> Misfit | None:
        if type(value) is not list:
            return _MESSAGES.misfit(value)
        return _MESSAGES.misfit([message for message in value if not _is_usual(message)])


def _is_usual(message: Any) -> bool:
    if type(message) is not list or not message or type(message[0]) is not int:
        return False
    return len(message) == 2 or (len(message) == 3 and type(message[2]) is int and 0 <= message[2] < 2**63)


class _Step(Shape):
    """A send or a poll within an operation `f`."""

    def __init__(self, f: str, send: Shape, poll: Shape) -> None:
        self._f = f
        self._send = send
        self._poll = poll

    def misfit(self, value: Any) -> Misfit | None:
        if found := (self._send if _is_send(self._f, value) else self._poll).misfit(value):
            return found
        if self._f == "txn" and not (isinstance(value[0], str) and value[0] in _IS_SEND):
            return Misfit(value[0], "send or poll", "the verb")
        return None


_TIME: Final = Simple(
    "milliseconds, an ISO date or nil", lambda time: time is None or _time_ms(time) is not None
)
_AFTER: Final = Either(NUMBER, NIL)
_LOGS: Final = Either(ListOf("log", ANYTHING), NIL)
_SEND: Final = Row({"verb": ANYTHING, "key": ANYTHING, "message": ANYTHING, "offset": _AFTER}, 1)
_POLL: Final = Row({"verb": ANYTHING, "key": ANYTHING, "offset": _AFTER}, 2)
_APPENDED: Final = Row({"offset": Either(WHOLE, NIL), "message": ANYTHING, "time": _TIME}, 1)
_SENT: Final = Row({"verb": ANYTHING, "key": ANYTHING, "appended message": ANYTHING, "condition": _AFTER}, 1)
_MESSAGES: Final = ListOf("message", Row({"offset": WHOLE, "message": ANYTHING, "time": _TIME}, 1))
_POLLED: Final = Row({"verb": ANYTHING, "messages by key": Either(MapOf("log", _Messages()), NIL)}, 1)
_UNANSWERED_POLL: Final = Simple(
    "the request",
    lambda step: not _POLL.misfit(step) and not any(isinstance(part, dict) for part in step),
)
_REQUESTS: Final = {f: Either(ListOf("request", _Step(f, _SEND, _POLL)), NIL) for f in NAMES}
_ANSWERS: Final = {f: ListOf("answer", _Step(f, _SENT, _POLLED)) for f in NAMES}
_PARTIAL_ANSWERS: Final = {
    f: ListOf("answer", _Step(f, _SENT, Either(_POLLED, _UNANSWERED_POLL))) for f in NAMES
}
