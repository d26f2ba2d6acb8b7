"""Logs with offsets: one history for each anomaly."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import HistoryError, Op, Type
from stormcellar.checkers.streams import Streams
from stormcellar.checkers.verdict import Status


def send(message: int, offset: int | None, key: str = "a") -> list[Op]:
    done = Op(process=1, type="info", f="send", value=[["send", key, message]])
    if offset is not None:
        done = Op(process=1, type="ok", f="send", value=[["send", key, [offset, message]]])
    return [Op(process=1, f="send", value=[["send", key, message]]), done]


def poll(*messages: list[int], key: str = "a", process: int = 2) -> list[Op]:
    value = [["poll", {key: list(messages)}]]
    return [
        Op(process=process, f="poll", value=[["poll"]]),
        Op(process=process, type="ok", f="poll", value=value),
    ]


VIOLATIONS = {
    "reused offset": [*send(1, 0), *send(2, 0)],
    "duplicate": [*send(1, 0), *poll([0, 1], [1, 1])],
    "wrong order": [*poll([1, 2], [0, 1])],
    "skipped offset": [
        *send(1, 0),
        *send(2, 1),
        *send(3, 2),
        *poll([0, 1], [2, 3]),
        *poll([1, 2], process=3),
    ],
    "lost message": [*send(1, 0), *send(2, 1), *poll([1, 2])],
}


@pytest.mark.parametrize("anomaly", VIOLATIONS)
def test_violation(anomaly: str) -> None:
    verdict = Streams().check(VIOLATIONS[anomaly])
    assert verdict.status is Status.INVALID
    assert verdict.details["anomalies"] == {anomaly: 1}


def read(f: str, after: int, *messages: list[int], final: bool = False) -> list[Op]:
    """From a named offset."""
    asked = Op(process=2, f=f, value=[[f, "a", after]], final=final)
    return [asked, replace(asked, type="ok", value=[[f, {"a": list(messages)}]])]


def append(message: int, after: int, offset: int | None, outcome: Type = "ok") -> list[Op]:
    """On a condition."""
    asked = Op(process=1, f="send", value=[["send", "a", message, after]])
    answer = asked.value if offset is None else [["send", "a", [offset, message]]]
    return [asked, replace(asked, type=outcome, value=answer)]


THREE = [*append(1, 0, 1), *append(2, 1, 2), *append(3, 2, 3)]
WHOLE = read("poll", 0, [1, 1], [2, 2], [3, 3], final=True)


@pytest.mark.parametrize(
    ("anomaly", "history"),
    [
        ("lost message", [*THREE, *read("poll", 0, [1, 1], [2, 2], final=True)]),
        ("lost message", [*THREE, *WHOLE, *read("project", 0, [1, 1], [2, 2], final=True)]),
        ("skipped offset", [*THREE, *read("follow", 1, [3, 3]), *WHOLE]),
        ("skipped offset", [*THREE, *read("project", 0, [1, 1], [3, 3]), *WHOLE]),
        ("repeated message", [*THREE, *read("follow", 1, [1, 1], [2, 2]), *WHOLE]),
        ("repeated message", [*THREE, *read("project", 0, [1, 1], [2, 2], [1, 1]), *WHOLE]),
        ("duplicate", [*append(1, 0, 1), *read("poll", 0, [1, 1], [2, 1], final=True)]),
        (
            "ignored condition",
            [*append(1, 0, 1), *append(2, 0, 2), *read("poll", 0, [1, 1], [2, 2], final=True)],
        ),
        ("unexpected message", [*append(1, 0, None, "fail"), *read("poll", 0, [1, 1], final=True)]),
        ("time that went back", [*THREE, *read("poll", 0, [1, 1, 70], [2, 2, 60]), *WHOLE]),
    ],
)
def test_violation_at_named_offset(anomaly: str, history: list[Op]) -> None:
    verdict = Streams().check(history)
    assert verdict.status is Status.INVALID
    assert verdict.details["anomalies"] == {anomaly: 1}


def test_repeated_append_at_one_offset() -> None:
    history = [*append(1, 0, None, "info"), *append(2, 0, None, "fail"), *append(1, 0, 1)]
    verdict = Streams().check([*history, *read("poll", 0, [1, 1], final=True)])
    assert (verdict.status, verdict.details["lag_s"]) == (Status.VALID, 0)


def test_lag_of_polls() -> None:
    history = [*THREE, *read("follow", 0, [1, 1]), *WHOLE]
    verdict = Streams().check([replace(op, time=at * 1_000_000_000) for at, op in enumerate(history)])
    assert (verdict.status, verdict.details["lag_s"]) == (Status.VALID, 3)


def test_stream_without_last_read() -> None:
    assert Streams().check([*THREE, *read("follow", 0, [1, 1], [2, 2], [3, 3])]).status is Status.UNKNOWN


def test_complete_log_with_unused_offsets() -> None:
    verdict = Streams().check([*send(1, 0), *send(2, 5), *send(3, None), *poll([0, 1], [5, 2], [6, 3])])
    assert verdict.status is Status.VALID
    assert verdict.details == {"sent": 2, "polled": 3, "unseen": 0}


def test_last_messages_not_polled() -> None:
    assert Streams().check([*send(1, 0), *send(2, 1), *poll([0, 1])]).status is Status.UNKNOWN


def test_nothing_polled() -> None:
    assert Streams().check(send(1, 0)).status is Status.UNKNOWN


def test_answer_without_offset() -> None:
    asked = send(1, 0)[0]
    assert Streams().check([asked, replace(asked, type="ok"), *poll([0, 1])]).status is Status.VALID


def test_answer_with_another_message() -> None:
    answer = Op(process=1, type="ok", f="send", value=[["send", "a", 2]])
    with pytest.raises(HistoryError):
        Streams().check([send(1, 0)[0], answer])
