"""Accepting one kind of anomaly hides no other, in any checker."""

import pytest

from stormcellar.checkers.compose import check_all
from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.kinds import causes
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.promises import Promises
from stormcellar.checkers.queues import TotalQueue
from stormcellar.checkers.set_full import SetFull
from stormcellar.checkers.sets import SetAtEnd
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.checkers.violations import Violation, judged
from stormcellar.harness.one_run.analysis.acceptance import accepting
from stormcellar.harness.one_run.analysis.analyze import FunctionChecker


def in_turn(*operations):
    """Each is (f, key, value), and then its outcome unless that is ok."""
    history = []
    for f, key, value, *outcome in operations:
        asked = None if f in ("read", "dequeue") else value
        for type, shown in (("invoke", asked), (outcome[0] if outcome else "ok", value)):
            at = len(history)
            history.append(Op(index=at, time=at * 10**6, process=0, type=type, f=f, key=key, value=shown))
    return history


def fixed(verdict):
    return FunctionChecker(verdict.checker, lambda _: verdict)


def judge(checker, history, *texts):
    return check_all(accepting(texts, [checker]), history, "run")


ABORTED_READ = [("txn", None, [["append", "x", 1]], "fail"), ("txn", None, [["r", "x", [1]]])]
BLIND = [("txn", None, [["append", "y", 1], ["r", "y", []]])]
DOUBLE = [("txn", None, [["append", "y", 1]]), ("txn", None, [["r", "y", [1, 1]]])]
STALE = [("write", "a", 1), ("write", "a", 2), ("read", "a", 1), ("read", "a", 2)]
THIN_AIR = [("read", "a", 9)]
SETS = [("add", "s", 1), ("read", "s", [1]), ("read", "s", [7])]
QUEUE = [("enqueue", "q", 1), ("dequeue", "q", 1), ("dequeue", "q", 1), ("dequeue", "q", 7)]
ONE_BY_ONE = [Violation(kind, f"a {kind} event", pair(in_turn(*THIN_AIR))) for kind in ("late", "double")]
COUNTED = Verdict("mine", Status.INVALID, "the first is late", {"anomalies": {"late": 1, "double": 95}})
PARTS = tuple(Verdict(name, Status.INVALID, "it is broken") for name in ("late", "double"))

TWO_KINDS = {
    "transactions": (Transactions("serializable"), ABORTED_READ + DOUBLE, "G1a", "duplicate-elements"),
    "linearizable": (Linearizable(CasRegister()), STALE + THIN_AIR, "stale read", "thin-air read"),
    "promises": (Promises({"all": "linearizable"}), STALE + THIN_AIR, "stale read", "thin-air read"),
    "expected": (Promises(expect="linearizable"), STALE + THIN_AIR, "stale read", "thin-air read"),
    "set": (SetAtEnd(), SETS, "lost", "unexpected"),
    "set-full": (SetFull(), SETS, "lost", "unexpected"),
    "queue": (TotalQueue(), QUEUE, "duplicated", "unexpected"),
    "one by one": (fixed(judged("mine", ONE_BY_ONE, 2, "")), [], "late", "double"),
    "counted": (fixed(COUNTED), [], "late", "double"),
    "parts": (fixed(Verdict("mine", Status.INVALID, "both are broken", parts=PARTS)), [], "late", "double"),
}


@pytest.mark.parametrize("name", TWO_KINDS)
def test_each_kind_needs_accepting(name):
    checker, operations, one, other = TWO_KINDS[name]
    history = in_turn(*operations)
    for accepted, left in ((one, other), (other, one)):
        verdict = judge(checker, history, accepted)
        assert [cause.kinds for cause in causes(verdict)] == [(left,)]
    assert judge(checker, history, one, other).status is Status.VALID


@pytest.mark.parametrize("name", TWO_KINDS)
def test_search_passes_over_causes(name):
    """It accepts the name of each cause that it has found, as does a list of an earlier release."""
    checker, operations, *_ = TWO_KINDS[name]
    history, found = in_turn(*operations), []
    while (cause := judge(checker, history, *found).cause) is not None:
        assert str(cause) not in found
        found.append(str(cause))
    assert len(found) == 2 or ", " in found[0]


@pytest.mark.parametrize(("name", "operations"), [("transactions", ABORTED_READ), ("promises", STALE)])
def test_only_accepted_kind_is_valid(name, operations):
    checker, _, accepted, _ = TWO_KINDS[name]
    assert judge(checker, in_turn(*operations)).status is Status.INVALID
    assert judge(checker, in_turn(*operations), accepted).status is Status.VALID


def test_allowed_anomaly_is_no_cause():
    verdict = judge(Transactions("read-committed"), in_turn(*ABORTED_READ, *BLIND), "G1a")
    assert verdict.status is Status.VALID


def test_remaining_kind_has_its_evidence():
    (part,) = judge(Transactions("serializable"), in_turn(*ABORTED_READ, *BLIND), "G1a", "G-monotonic").parts
    assert "internal" in part.summary
    assert [operation["start"] for operation in part.details["operations"]] == [4]


def test_anomaly_is_no_prefix():
    verdict = Verdict(
        "transactions", Status.INVALID, "G-single-realtime: a cycle", kinds=("G-single-realtime",)
    )
    assert judge(fixed(verdict), [], "G-single").status is Status.INVALID
    assert judge(fixed(verdict), [], "a cycle").status is Status.VALID


def test_weak_model_looks_past_accepted():
    """The read of `a` misses the client's own write, and that of `b` returns what it only writes later."""
    checker = Promises({"weak": "sequential"}, "db")
    history = in_turn(*STALE, ("read", "b", 1), ("write", "b", 1))
    found = []
    while (verdict := judge(checker, history, *found)).cause is not None:
        found.append(str(verdict.cause))
    assert len(found) == 2
    assert "may hide others" not in verdict.parts[0].summary


def test_unfinished_check_is_named():
    checker = Linearizable(CasRegister())
    wrong_cas = in_turn(("write", "a", 1), ("cas", "a", [2, 3]), ("read", "a", 9))
    verdict = judge(checker, wrong_cas, str(judge(checker, wrong_cas).cause))
    assert "may hide others in a," in verdict.parts[0].summary
    assert "may hide others" not in judge(checker, in_turn(*STALE), "stale read").parts[0].summary
