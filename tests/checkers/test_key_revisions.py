"""The checkers of revisions, tallies and leases accept a correct history, and name each broken rule."""

from __future__ import annotations

import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.locks import Locks
from stormcellar.checkers.revisions import Revisions
from stormcellar.checkers.tallies import Increments, Tallies
from stormcellar.checkers.verdict import Status


def history(*operations):
    """Each operation is (f, key, invoked value, result), and begins 100 ms after the one before."""
    events = []
    for at, (f, key, asked, result) in enumerate(operations):
        done = {**asked, **result} if isinstance(asked, dict) else result
        for kind, value, ms in (("invoke", asked, 100 * at), ("ok", done, 100 * at + 1)):
            events.append(Op(len(events), ms * 10**6, at, kind, f, key, value))
    return events


def put(value, revision, ttl_ms=0, after=None):
    return "put", "k", {"value": value, "ttl_ms": ttl_ms}, {"revision": revision, "after": after}


def entry(value, revision):
    return "entry", "k", {}, {"entry": [value, revision]}


def stale(value, stale_ms):
    return "stale", "k", {"stale_ms": stale_ms}, {"value": value}


def watch(events, view, **more):
    return "watch", "", {"keys": ["k"], **more}, {"events": events, "view": view}


def txn(value, revision, after=None):
    result = {"revisions": {"j": 100 + value, "k": revision}, "afters": {"j": None, "k": after}}
    return "txn", "j", {"keys": ["j", "k"], "value": value, "ttl_ms": 0}, result


def counts(f, *numbers):
    return [(f, "s/1", None, number) for number in numbers]


def tally(row):
    return "project", "s/", None, {"s/1": row}


ABSENT, REMOVE = entry(None, 0), ("remove", "k", {"keys": ["k"]}, {})


@pytest.mark.parametrize(
    ("checker", "operations", "kind"),
    [
        (Revisions(), [put(1, 5), REMOVE, ABSENT, put(2, 9, after=0), put(3, 11, after=9)], None),
        (Revisions(), [put(1, 5, 150), entry(1, 5), ABSENT], None),
        (Revisions(), [put(1, 5), put(2, 6), stale(1, 150), watch([["k", 2, 6]], {"k": [2, 6]})], None),
        (Revisions(right_clocks=False), [put(1, 5, 900), ABSENT], None),
        (Revisions(), [put(1, 5), REMOVE, put(2, 1)], "older-revision"),
        (Revisions(), [put(1, 5), put(2, 5)], "shared-revision"),
        (Revisions(), [put(1, 5), entry(1, 6)], "changed-revision"),
        (Revisions(), [put(1, 5), put(2, 6), put(3, 7, after=5)], "broken-condition"),
        (Revisions(), [put(1, 5), ABSENT], "lost-value"),
        (Revisions(), [entry(1, 5)], "unwritten-value"),
        (Revisions(), [put(1, 5, 50), ABSENT, entry(1, 5)], "resurrection"),
        (Revisions(), [put(1, 5, 900), ABSENT], "early-expiry"),
        (Revisions(), [put(1, 5, 50), *[entry(1, 5)] * 12], "not-expired"),
        (Revisions(), [put(1, 5), put(2, 6), stale(1, 50)], "older-revision"),
        (Revisions(), [put(1, 5), put(2, 6), watch([], {"k": [1, 5]})], "older-revision"),
        (Revisions(), [put(1, 5), watch([["k", 1, 5]] * 2, None)], "repeated-event"),
        (Revisions(), [put(1, 5), txn(2, 6, after=5), entry(2, 6)], None),
        (Revisions(), [put(1, 5), txn(2, 6), entry(2, 5)], "changed-revision"),
        (Revisions(), [put(1, 5), put(2, 6), txn(3, 7, after=5)], "broken-condition"),
        (Revisions(), [txn(1, 5), ABSENT], "lost-value"),
        (Revisions(), [put(1, 5, 50), watch([], {"k": [1, 5]})], None),
        (Revisions(), [put(1, 5, 50), watch([["k", 1, 5], ["k", None, 0]], {}, expiring=["k"])], None),
        (Revisions(), [put(1, 5, 50), watch([], {"k": [1, 5]}, expiring=["k"])], "missed-expiry"),
        (Increments(), counts("incr", 1, 2, 3), None),
        (Increments(), counts("incr", 1, 1), "same-sum"),
        (Increments(), counts("incr", 1, 3), "repeated-increment"),
        (Increments(), counts("incr", 0), "lost-increment"),
        (Tallies(), [*counts("append", 1, 2), tally([2, 3])], None),
        (Tallies(), [*counts("append", 1, 2), tally([1, 1])], "missing-events"),
        (Tallies(), [*counts("append", 1, 2), tally([2, 2])], "wrong-events"),
        (Tallies(), [*counts("append", 1), tally([2, 3])], "extra-events"),
    ],
)
def test_verdict_names_broken_rule(checker, operations, kind):
    verdict = checker.check(history(*operations))
    assert verdict.status is (Status.INVALID if kind else Status.VALID)
    assert list(verdict.details.get("anomalies", ())) == [kind] * bool(kind)


@pytest.mark.parametrize(("lease_s", "status"), [(0.05, Status.VALID), (0.5, Status.INVALID)])
def test_lease_excludes_second_holder(lease_s, status):
    holders = [("acquire", "job", "", {"client": str(fence), "fence": fence}) for fence in (1, 2)]
    assert Locks(lease_s=lease_s).check(history(*holders)).status is status
