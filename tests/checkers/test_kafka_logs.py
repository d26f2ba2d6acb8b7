"""Logs as Jepsen's Kafka workload records them: transactions, consumers with positions, and rebalances."""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from stormcellar import check
from stormcellar.checkers.formats import encode_line, read_history, to_edn
from stormcellar.checkers.history import HistoryError, Op
from stormcellar.checkers.kinds import each_kind
from stormcellar.checkers.streams import Streams
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.one_run.analysis.acceptance import accepting
from tests.support.damage import as_log
from tests.support.kafka import BUGS, Broker, kafka_history
from tests.support.seeds import seeds


def event(process: int, kind: str, f: str, value: str, more: str = "") -> str:
    return f"{{:process {process}, :type :{kind}, :f :{f}, :value [{value}]{more}}}\n"


def op(process: int, f: str, asked: str, answer: str = "", kind: str = "ok", more: str = "") -> str:
    return event(process, "invoke", f, asked) + event(process, kind, f, answer or asked, more)


def send(offset: int, process: int = 0) -> str:
    """The message is ten more than its offset."""
    return op(process, "send", f"[:send :x {offset + 10}]", f"[:send :x [{offset} {offset + 10}]]")


def polled(*offsets: int) -> str:
    return f"[:poll {{:x [{' '.join(f'[{offset} {offset + 10}]' for offset in offsets)}]}}]"


def poll(*offsets: int, process: int = 1, kind: str = "ok", more: str = "") -> str:
    return op(process, "poll", "[:poll]", polled(*offsets), kind, more)


def judged(tmp_path: Path, text: str) -> Verdict:
    (tmp_path / "history.edn").write_text(text)
    return check(tmp_path / "history.edn")


THREE = send(0) + send(1) + send(2)
READ = THREE + op(9, "assign", ":x") + poll(0, 1, 2, process=9)
ASSIGNED = READ + op(1, "assign", ":x")
SUBSCRIBED = READ + op(1, "subscribe", ":x")
REBALANCED = ", :rebalance-log [{:type :revoked, :keys [:x]}]"
BOTH = "[:send :x 10] [:send :y 20]"
SEEKS = ", :seek-to-beginning? true"
REWOUND = op(1, "assign", ":x", more=SEEKS)
FAULT = "{:process :nemesis, :type :info, :f :kill}\n"
ABORTED = op(0, "send", "[:send :x 11]", "[:send :x [1 11]]", "fail")
TIMED_OUT = op(0, "txn", BOTH, "[:send :x [0 10]] [:send :y [0 20]]", "info")
UNRECORDED = op(2, "subscribe", ":x") + op(2, "txn", "[:poll] [:send :y 20]", kind="info")
OPEN = send(0) + op(2, "txn", "[:send :x 11]", "[:send :x [1 11]]", "info") + send(2)


def relay(process: int, kind: str, source: str, target: str) -> str:
    """An event of a transaction that polls the message 1 from one log, and sends it to another."""
    if kind == "invoke":
        return event(process, kind, "txn", f"[:poll] [:send {target} 1]")
    return event(process, kind, "txn", f"[:poll {{{source} [[0 1]]}}] [:send {target} [0 1]]")


BROKEN = {
    "skip between polls": (ASSIGNED + poll(0) + poll(2), "skipped offset"),
    "skip after an empty poll": (ASSIGNED + poll(0) + poll() + poll(2), "skipped offset"),
    "skip after the same assignment": (
        ASSIGNED + poll(0) + op(1, "assign", ":x :y") + poll(2),
        "skipped offset",
    ),
    "skip after a failed assignment": (
        ASSIGNED + poll(0) + op(1, "assign", ":y", kind="fail") + poll(2),
        "skipped offset",
    ),
    "no rewind after an abort": (ASSIGNED + poll(0) + poll(1, kind="fail") + poll(2), "skipped offset"),
    "skip within a transaction": (
        SUBSCRIBED + op(1, "poll", "[:poll] [:poll]", polled(0) + polled(2)),
        "skipped offset",
    ),
    "step back": (ASSIGNED + poll(0, 1) + poll(1, 2), "repeated message"),
    "step back within a poll": (SUBSCRIBED + poll(1, 0), "wrong order"),
    "later send, lower offset": (send(1) + send(0) + poll(0, 1), "reordered send"),
    "the same in one transaction": (
        op(0, "send", "[:send :x 11] [:send :x 10]", kind="info") + poll(0, 1),
        "reordered send",
    ),
    "aborted read": (
        send(0) + op(0, "txn", "[:poll] [:send :x 11]", kind="fail") + poll(0, 1),
        "unexpected message",
    ),
    "invented message": (send(0) + poll(0, 1), "unexpected message"),
    "message from the future": (poll(0) + send(0), "unexpected message"),
    "own message": (
        op(0, "txn", "[:send :x 10] [:poll]", "[:send :x [0 10]]" + polled(0)),
        "precommitted read",
    ),
    "duplicate in a failed poll": (
        READ + op(1, "poll", "[:poll]", "[:poll {:x [[7 10]]}]", "fail"),
        "duplicate",
    ),
    "torn transaction": (
        op(0, "send", BOTH, "[:send :x [0 10]] [:send :y [0 20]]", "info")
        + op(2, "send", "[:send :y 21]", "[:send :y [1 21]]")
        + op(1, "poll", "[:poll]", "[:poll {:x [[0 10]], :y [[1 21]]}]"),
        "lost message",
    ),
    "torn at the end": (TIMED_OUT + op(1, "assign", ":x :y") + poll(0) + poll(), "lost message"),
    "torn, as a failed poll shows": (
        TIMED_OUT + poll(0, process=3, kind="fail") + op(1, "assign", ":y") + poll(),
        "lost message",
    ),
    "aborted read with an unknown outcome": (
        send(0) + ABORTED + poll(0, 1, process=2, kind="info") + poll(0),
        "unexpected message",
    ),
    "aborted read that others rightly pass": (
        send(0) + ABORTED + send(2) + poll(0, 1, process=2, kind="fail") + poll(0, 2),
        "unexpected message",
    ),
    "loss that every poll skips": (THREE + poll(0, 2) + poll(0, 2, process=2), "lost message"),
    "loss that no unrecorded poll explains": (THREE + UNRECORDED + REWOUND + poll(1, 2), "lost message"),
    "polled end is gone": (READ + FAULT + REWOUND + poll(0, 1) + poll(), "lost message"),
    "polled beginning is gone": (READ + FAULT + REWOUND + poll(1, 2), "lost message"),
    "skip after a seek": (READ + REWOUND + poll(1, 2) + poll(0, process=2), "skipped offset"),
    "lost end": (THREE + op(1, "assign", ":x") + poll(0, 1) + poll(), "unseen message"),
    "circle": (
        relay(0, "invoke", ":x", ":y")
        + relay(1, "invoke", ":y", ":x")
        + relay(0, "ok", ":x", ":y")
        + relay(1, "ok", ":y", ":x"),
        "cycle",
    ),
    "chain against time": (
        relay(0, "invoke", ":x", ":y")
        + op(1, "poll", "[:poll]", "[:poll {:y [[0 1]]}]")
        + op(2, "send", "[:send :x 1]", "[:send :x [0 1]]")
        + relay(0, "ok", ":x", ":y"),
        "cycle",
    ),
}
CORRECT = {
    "rebalance between polls": SUBSCRIBED + poll(0, 1) + poll(0) + poll(2),
    "rebalance within a transaction": SUBSCRIBED
    + op(1, "poll", "[:poll] [:poll]", polled(2) + polled(0), more=REBALANCED),
    "log given up and taken again": ASSIGNED
    + poll(0, 1)
    + op(1, "assign", ":y")
    + op(1, "assign", ":x")
    + poll(0),
    "seek": ASSIGNED + poll(0, 1) + op(1, "assign", ":x", more=", :seek-to-beginning? true") + poll(0),
    "rewind after an abort": ASSIGNED + poll(0) + poll(1, 2, kind="fail") + poll(1),
    "unknown commit": ASSIGNED + poll(0) + poll(1, kind="info") + poll(2),
    "unrecorded commit": ASSIGNED + poll(0) + op(1, "poll", "[:poll]", kind="info") + poll(2),
    "poll whose commit timed out": THREE + poll(0, process=2, kind="info") + poll(1, 2),
    "poll whose transaction failed": THREE + poll(0, process=2, kind="fail") + poll(1, 2),
    "slow consumer beside a fast one": READ + REWOUND + poll(0, 1, 2, process=2) + poll(),
    "offset of an unknown send": op(2, "send", "[:send :x 5]", "[:send :x [0 5]]", "info") + READ,
    "client that is replaced": READ
    + op(1, "crash", "", kind="info")
    + op(2, "debug-topic-partitions", "", kind="fail"),
    "key that is a vector": op(0, "send", '[:send ["t" 0] 1]', '[:send ["t" 0] [0 1]]')
    + op(1, "poll", "[:poll]", '[:poll {["t" 0] [[0 1]]}]'),
}


@pytest.mark.parametrize("name", BROKEN)
def test_anomaly_is_found(tmp_path: Path, name: str) -> None:
    text, anomaly = BROKEN[name]
    verdict = judged(tmp_path, text)
    assert (verdict.status, verdict.details["anomalies"]) == (Status.INVALID, {anomaly: 1})
    assert 1 <= len(verdict.details["operations"]) <= 3


@pytest.mark.parametrize("name", CORRECT)
def test_allowed_step_is_valid(tmp_path: Path, name: str) -> None:
    verdict = judged(tmp_path, CORRECT[name])
    assert verdict.status is Status.VALID, verdict.summary
    history = read_history(tmp_path / "history.edn")
    assert judged(tmp_path, to_edn(history)).status is Status.VALID
    assert check([json.loads(encode_line(op)) for op in history]).status is Status.VALID


UNPROVED = {
    "unrecorded poll of the group": (THREE + UNRECORDED + poll(1, 2), "lost message"),
    "open transaction": (OPEN + op(1, "assign", ":x") + poll(0) + poll(), "unseen message"),
    "seek before the last fault": (READ + REWOUND + poll(0, 1) + FAULT + poll(), "lost message"),
}
ONLY_IN_EDN = {
    "rebalance": CORRECT["rebalance within a transaction"],
    "seek": CORRECT["seek"],
    "loss after a seek": BROKEN["polled beginning is gone"][0],
}


@pytest.mark.parametrize("name", UNPROVED)
def test_anomaly_with_another_explanation(tmp_path: Path, name: str) -> None:
    text, anomaly = UNPROVED[name]
    verdict = judged(tmp_path, text)
    assert (verdict.status, verdict.details["unproved"]) == (Status.UNKNOWN, {anomaly: 1})


def test_accepting_keeps_the_doubt(tmp_path: Path) -> None:
    twice = op(5, "send", "[:send :z 1]", "[:send :z [0 1]]") + op(
        6, "poll", "[:poll]", "[:poll {:z [[1 1]]}]"
    )
    (tmp_path / "h").write_text(twice + UNPROVED["open transaction"][0])
    history = read_history(tmp_path / "h")
    assert Streams().check(history).details["anomalies"].keys() == {"duplicate"}
    assert accepting(["duplicate"], [Streams()])[0].check(history).status is Status.UNKNOWN


@pytest.mark.parametrize(("limit_s", "status"), [(1, Status.INVALID), (100, Status.UNKNOWN)])
def test_open_transaction_must_end(tmp_path: Path, limit_s: float, status: Status) -> None:
    (tmp_path / "h").write_text(UNPROVED["open transaction"][0])
    history = [replace(op, time=at * 10**9) for at, op in enumerate(read_history(tmp_path / "h"))]
    assert Streams(open_limit_s=limit_s).check(history).status is status


def as_text(history: list[Op]) -> str:
    return "".join(as_log({"type": "invoke"} | json.loads(encode_line(op))) for op in history)


@pytest.mark.parametrize("name", ONLY_IN_EDN)
def test_text_lacks_the_moves(tmp_path: Path, name: str) -> None:
    (tmp_path / "h").write_text(ONLY_IN_EDN[name])
    verdict = judged(tmp_path, as_text(read_history(tmp_path / "h")))
    assert verdict.status is Status.UNKNOWN
    assert "history.edn" in verdict.summary


@pytest.mark.parametrize("name", ["skip between polls", "step back", "step back within a poll", "lost end"])
def test_text_still_shows_anomalies(tmp_path: Path, name: str) -> None:
    text, anomaly = BROKEN[name]
    (tmp_path / "h").write_text(text)
    assert judged(tmp_path, as_text(read_history(tmp_path / "h"))).details["anomalies"] == {anomaly: 1}


def test_headline_has_the_worst(tmp_path: Path) -> None:
    verdict = judged(tmp_path, THREE + poll(0, 2, process=7) + poll(2, 0, process=2))
    assert list(verdict.details["anomalies"]) == ["lost message", "wrong order"]
    assert "(lost message)" in verdict.summary
    assert "process 7" in verdict.summary
    assert [kind.details["operations"][-1]["process"] for kind in each_kind(verdict)] == [7, 2]


def test_interleaved_sends_are_counted(tmp_path: Path) -> None:
    text = event(0, "invoke", "send", BOTH) + event(2, "invoke", "send", "[:send :x 11] [:send :y 21]")
    text += event(0, "ok", "send", "[:send :x [0 10]] [:send :y [1 20]]")
    text += event(2, "ok", "send", "[:send :x [1 11]] [:send :y [0 21]]")
    text += op(1, "poll", "[:poll]", "[:poll {:x [[0 10] [1 11]], :y [[0 21] [1 20]]}]")
    verdict = judged(tmp_path, text)
    assert (verdict.status, verdict.details["interleaved"]) == (Status.VALID, 2)


@pytest.mark.parametrize(
    "text",
    [
        THREE + op(1, "assign", ":x") + poll(0, 1),
        THREE + op(1, "subscribe", ":x") + poll(0, 1) + poll(),
        THREE
        + op(0, "send", "[:send :y 20]", "[:send :y [0 20]]")
        + op(1, "assign", ":x :y")
        + poll(0, 1, 2),
        TIMED_OUT + send(1, process=2) + poll(0, 1),
        THREE + poll(0, 1) + poll() + "{:process :nemesis, :type :info, :f :heal}\n",
    ],
)
def test_end_that_nobody_reached(tmp_path: Path, text: str) -> None:
    assert judged(tmp_path, text).status is Status.UNKNOWN


@pytest.mark.parametrize(("outcome", "status"), [("ok", Status.INVALID), ("fail", Status.UNKNOWN)])
def test_final_polls_need_every_node(tmp_path: Path, outcome: str, status: Status) -> None:
    text = THREE
    for node, kind in (("n1", "ok"), ("n2", outcome)):
        more = f', :node "{node}", :final? true'
        text += event(1, "invoke", "poll", "[:poll :x]", more) + event(1, kind, "poll", polled(0, 1), more)
    assert judged(tmp_path, text).status is status


def test_unknown_step_is_refused(tmp_path: Path) -> None:
    with pytest.raises(HistoryError, match="must be send or poll"):
        judged(tmp_path, READ + op(0, "txn", "[:poll] [:truncate :x]"))


@pytest.mark.parametrize("has_transactions", [True, False])
@pytest.mark.parametrize("continues", [True, False])
@pytest.mark.parametrize("seed", seeds(10))
def test_correct_broker_is_valid(tmp_path: Path, seed: int, has_transactions: bool, continues: bool) -> None:
    """Text lacks the rebalances and seeks, so a history whose consumers have jumped is unknown there."""
    history = Broker(Random(seed), has_transactions, continues=continues, forget=not continues).run(200)
    for text in (to_edn(history), b"".join(map(encode_line, history)).decode()):
        verdict = judged(tmp_path, text)
        assert verdict.status is Status.VALID, verdict.summary
    verdict = judged(tmp_path, as_text(history))
    assert verdict.status is Status.VALID or "unproved" in verdict.details, verdict.summary
    assert verdict.status is not Status.INVALID, verdict.summary


@pytest.mark.parametrize("seed", seeds(10))
def test_forgotten_polls_are_no_loss(seed: int) -> None:
    verdict = Streams().check(Broker(Random(seed), True, continues=True).run(300))
    assert verdict.status is not Status.INVALID, verdict.summary


def test_model_has_every_hazard() -> None:
    broker = Broker(Random(1), True)
    broker.run(300)
    assert broker.happened >= Counter(["rebalance", "crash", "aborted", "late commit"])


@pytest.mark.parametrize("bug", BUGS)
@pytest.mark.parametrize("seed", seeds(10))
def test_planted_bug_has_its_name(seed: int, bug: str) -> None:
    rng = Random(seed)
    while True:
        broker = Broker(rng, True, bug, forget=False)
        history = broker.run(200)
        if not broker.bug:
            break
    verdict = Streams().check(history)
    assert next(iter(verdict.details.get("anomalies", [None]))) == BUGS[bug], verdict.summary


def without(op: Op, message: int) -> Op:
    """The event of a broker that has lost the message."""
    if op.f not in ("poll", "txn"):
        return op
    steps = []
    for step in op.value:
        if step[0] == ":poll" and len(step) > 1:
            kept = {key: [each for each in found if each[1] != message] for key, found in step[1].items()}
            step = [":poll", kept]
        steps.append(step)
    return replace(op, value=steps)


@pytest.mark.parametrize("seed", seeds(10))
def test_any_lost_message_is_found(seed: int) -> None:
    history = kafka_history(seed, 200)
    done = [op for op in history if op.type == "ok" and op.f in ("send", "txn")]
    lost = Random(seed).choice([step[2][1] for op in done for step in op.value if step[0] == ":send"])
    verdict = Streams().check([without(op, lost) for op in history])
    assert verdict.details["anomalies"].keys() & {"lost message", "unseen message"}
