"""A violation that rests on a write with an unknown outcome has two explanations."""

import io

import pytest
from msgspec.structs import replace

from stormcellar.checkers.compose import check_all
from stormcellar.checkers.history import NEMESIS, Op, pair
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.registry import CHECKERS
from stormcellar.checkers.unknown_writes import unknown_write
from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.report.counterexample import panels
from stormcellar.harness.one_run.report.timeline import ASCII
from stormcellar.terminal import Console

ERROR = "Quorum collection timed out"


def did(process, f, asked=None, answer=None, outcome="ok", key="k"):
    invoke = Op(process=process, f=f, key=key, value=asked, node="n1")
    value = asked if answer is None else answer
    return [invoke, replace(invoke, type=outcome, value=value, error=ERROR if outcome == "info" else None)]


def fault(f, value):
    return [Op(process=NEMESIS, type="info", f=f, value=value)]


def history(*operations):
    events = [event for operation in operations for event in operation]
    return [replace(event, index=at, time=at * 10**9) for at, event in enumerate(events)]


def txn(process, *accesses, outcome="ok"):
    asked = [[verb, key, None if verb == "r" else value] for verb, key, value in accesses]
    return did(process, "txn", asked, list(map(list, accesses)) if outcome == "ok" else None, outcome, None)


def put(process, value, outcome="ok"):
    asked = {"value": value, "ttl_ms": 0}
    return did(process, "put", asked, asked | {"revision": value} if outcome == "ok" else None, outcome)


def entry(value):
    return did(2, "entry", None, {"entry": [value, value or 0]})


def send(process, message, offset, outcome="ok"):
    answer = [["send", "k", [offset, message]]] if outcome == "ok" else None
    return did(process, "send", [["send", "k", message]], answer, outcome, None)


def poll(*messages):
    return did(2, "poll", [["poll"]], [["poll", {"k": list(map(list, messages))}]], key=None)


def read(value):
    return did(2, "read", None, value)


def register(outcome):
    return [did(0, "write", 1), did(1, "write", 2, outcome=outcome), read(2), read(1)]


def linearizable():
    return Linearizable(CasRegister())


def isolation():
    return CHECKERS["isolation"]("strict-serializable")


CASES = {
    "linearizable": (linearizable, register),
    "sequential": (CHECKERS["sequential"], lambda it: [*register(it)[:1], read(1), *register(it)[1:]]),
    "causal": (CHECKERS["causal"], lambda it: [did(1, "write", 2, outcome=it), read(2), read(None)]),
    "sessions": (CHECKERS["sessions"], lambda it: [did(1, "write", 2, outcome=it), read(2), read(None)]),
    "staleness": (lambda: CHECKERS["staleness"](k_max=1), register),
    "set": (CHECKERS["set-full"], lambda it: [did(1, "add", 2, outcome=it), read([2]), read([])]),
    "counter": (CHECKERS["monotonic"], lambda it: [did(1, "add", 2, outcome=it), read(2), read(0)]),
    "revisions": (CHECKERS["revisions"], lambda it: [put(0, 1), put(1, 2, it), entry(2), entry(1)]),
    "first revision": (CHECKERS["revisions"], lambda it: [put(1, 2, it), entry(2), entry(None)]),
    "stream": (CHECKERS["streams"], lambda it: [send(1, 2, 1, it), poll((1, 2)), send(0, 3, 1)]),
    "records": (
        CHECKERS["dirty-reads"],
        lambda it: [did(1, "write", 2, outcome=it), read(2), did(0, "strong-read", None, [])],
    ),
    "reversed writes": (
        CHECKERS["causal-reverse"],
        lambda it: [read([2])[:1], did(0, "write", 1), did(1, "write", 2, outcome=it), read([2])[1:]],
    ),
    "lists": (
        isolation,
        lambda it: [txn(1, ("append", "k", 2), outcome=it), txn(2, ("r", "k", [2])), txn(3, ("r", "k", []))],
    ),
    "lists that differ": (
        isolation,
        lambda it: [
            txn(1, ("append", "k", 2), outcome=it),
            txn(2, ("r", "k", [2])),
            txn(0, ("append", "k", 3)),
            txn(3, ("r", "k", [3])),
        ],
    ),
    "half a transaction": (
        isolation,
        lambda it: [
            txn(1, ("w", "k", 2), ("w", "l", 3), outcome=it),
            txn(2, ("r", "k", 2), ("r", "l", None)),
        ],
    ),
}


def judged(checker, operations):
    [verdict] = check_all([checker], history(*operations)).parts
    assert verdict.status is Status.INVALID, verdict.summary
    return verdict


def doubts(verdict):
    return [it.details["unknown_write"] for it in (verdict, *verdict.parts) if "unknown_write" in it.details]


@pytest.mark.parametrize(("checker", "operations"), CASES.values(), ids=CASES)
def test_both_explanations_are_named(checker, operations):
    verdict = judged(checker(), operations("info"))
    found = doubts(verdict)[0]
    assert (found["value"], found["write"]["process"]) == (2, 1)
    assert verdict.summary.count(ERROR) == verdict.summary.count("was dirty") == 1
    console = Console(file=io.StringIO(), width=400)
    console.print(*panels(verdict, 400, ASCII))
    assert ERROR in console.file.getvalue()


@pytest.mark.parametrize(("checker", "operations"), CASES.values(), ids=CASES)
def test_acknowledged_write_has_one_explanation(checker, operations):
    assert not doubts(judged(checker(), operations("ok")))


def test_read_that_is_stale_anyway():
    first, unknown, seen, later = register("info")
    verdict = judged(linearizable(), [first, did(0, "write", 3), unknown, seen, later])
    assert (verdict.details["anomaly"], doubts(verdict)) == ("stale read", [])


def test_undisputed_element_is_not_aborted():
    appends = [txn(1, ("append", "k", 1), outcome="info"), txn(0, ("append", "k", 2), ("append", "l", 2))]
    reads = [txn(2, ("r", "k", [1, 2])), txn(0, ("append", "k", 3)), txn(2, ("r", "k", [1, 3]))]
    verdict = judged(isolation(), [*appends, *reads])
    assert "G1a" not in verdict.details["anomalies"]
    assert (verdict.details["anomaly"], doubts(verdict)) == ("incompatible-order", [])


def test_removed_element_is_not_doubted():
    operations = pair(history(did(1, "add", 2, outcome="info"), read([2]), did(0, "remove", 2), read([])))
    assert unknown_write(operations, operations) is None


@pytest.mark.parametrize("name", ["linearizable", "sessions", "set", "revisions", "lists"])
def test_later_fault_is_not_blamed(name):
    checker, operations = CASES[name]
    *before, later = operations("info")
    verdict = judged(checker(), [*before, fault("partition", {"grudge": {"n1": ["n2"]}}), later])
    assert "n2" not in verdict.summary


def test_later_read_is_not_called_stale():
    verdict = judged(linearizable(), register("info"))
    assert verdict.details["anomaly"] == "dirty or stale read"
    assert verdict.summary == (
        "key k: n1 returned 1 at 7.000 s, although n1 had already returned 2 at 5.000 s; "
        f"2 comes from the write of process 1 at n1, whose outcome is unknown ({ERROR}): "
        "either it was rolled back, and the read of process 2 at 5.000 s was dirty, "
        "or it took effect, and then it was lost or the read of process 2 at 7.000 s was stale"
    )


@pytest.mark.parametrize("name", ["set", "set-full"])
@pytest.mark.parametrize("is_before", [True, False])
def test_kill_after_loss_is_not_blamed(name, is_before):
    kill = fault("kill", {"nodes": ["n1"]}) + fault("start", {"nodes": ["n1"]})
    rest = [kill, read([])] if is_before else [read([]), kill]
    verdict = judged(CHECKERS[name](), [did(0, "add", 1), *rest, read([])])
    assert ("killed" in verdict.summary) == is_before
