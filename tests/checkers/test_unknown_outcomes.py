"""The searches for counters and for etcd's store with many calls of unknown outcome."""

import json
from random import Random

import pytest
from msgspec.structs import replace

from stormcellar.checkers.formats import load_history
from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.linear.fast_paths.counters import counter
from stormcellar.checkers.linear.fast_paths.revisions import etcd
from stormcellar.checkers.linear.problem import by_end, calls_of, cut
from stormcellar.checkers.models import Counter, Etcd
from stormcellar.checkers.verdict import Status
from tests.checkers.test_revisions import Server, delete, grant, put, ranged, record
from tests.support.histories import can_be_linearized
from tests.support.linearization import verify
from tests.support.seeds import seeds

STEPS = 20_000
"""Far too few for the general search."""


def counted(rng, count, amount, unknown, fs=("add", "read"), lies=0.0, clients=4):
    """A counter's history. Half of the additions of unknown outcome take effect, some of them much later."""
    events, running, late, total = [], {}, [], 0
    for process in range(count + clients):
        while running and (len(running) >= clients or process >= count or rng.random() < 0.3):
            op = running[chosen := rng.choice(list(running))]
            if op.type != "invoke":
                events.append(running.pop(chosen))
                continue
            if late and rng.random() < 0.1:
                total += late.pop(rng.randrange(len(late)))
            added = {"add": op.value, "read": 0}.get(op.f, 1)
            if op.f != "read" and rng.random() < unknown:
                running[chosen] = replace(op, type="info")
                late += [added] * ((luck := rng.random()) < 0.1)
                total += added * (luck > 0.6)
                continue
            shown = total + (rng.choice([-2, -1, 1, 2]) if rng.random() < lies else 0)
            running[chosen] = replace(op, type="ok", value=op.value if op.f == "add" else shown)
            total += added
        if process < count:
            f = rng.choice(fs)
            running[process] = Op(process=process, f=f, value=amount(process) if f == "add" else None)
            events.append(running[process])
    return events


def compare(decide, events, model):
    """Checks the decision, its order, and the first impossible completion against brute force."""
    calls = calls_of(pair(events), model, "ignore")
    decision = decide(calls, model)
    assert (decision.order is not None) == can_be_linearized(calls, model)
    if decision.order is not None:
        assert verify(decision.order, calls, model) is None
        return
    required = sorted((call for call in calls if call.end is not None), key=by_end)
    first = next(call for call in required if not can_be_linearized(cut(calls, call, model), model))
    assert Linearizable(model).check(events).details["blocked_at"] == first.end


@pytest.fixture
def always(monkeypatch):
    monkeypatch.setattr("stormcellar.checkers.linear.fast_paths.FEW_UNKNOWN", -1)
    monkeypatch.setattr("stormcellar.checkers.linear.refutation.OPTIONAL_MAX", -1)


@pytest.mark.usefixtures("always")
@pytest.mark.parametrize("least", [-3, 0, 1])
@pytest.mark.parametrize("seed", seeds(5))
def test_counter_agrees_with_brute_force(seed, least):
    rng = Random(seed)
    for _ in range(30):
        fs = rng.choice([("add", "read"), ("add", "add", "read", "fetch-and-increment")])
        events = counted(rng, rng.randint(3, 10), lambda _: rng.randint(least, 5), 0.5, fs, lies=0.25)
        compare(counter, events, Counter())


@pytest.mark.parametrize("sign", [1, -1])
@pytest.mark.parametrize("seed", range(4))
def test_counter_with_many_unknown_additions(seed, sign):
    events = counted(Random(seed), 160, lambda number: sign**number * (number + 1), 0.35)
    assert Linearizable(Counter(), steps=STEPS).check(events).status is Status.VALID


def test_lost_additions_are_explained():
    events = counted(Random(1), 160, lambda number: number + 1, 0.35)
    events += [Op(process=-2, f="read"), Op(process=-2, type="ok", f="read", value=7)]
    verdict = Linearizable(Counter(), steps=STEPS).check(events)
    assert (verdict.status, verdict.details["blocked_at"]) == (Status.INVALID, len(events) - 1)
    assert "at least" in verdict.summary


def served(rng, count, unknown, keys, lies=0.0, overlap=25):
    """The calls of a store like etcd. Most writes of unknown outcome take effect, some of them later."""
    server, records, late = Server(), [], []
    for number in range(count):
        if late and rng.random() < 0.3:
            server.answer(late.pop(rng.randrange(len(late))))
        key = rng.choice(keys)
        known = server.keys.get(key, ("", 0))[1]
        writes = [put(key, str(number), known), put(key, rng.choice([str(number), "x"])), delete(key)]
        request = rng.choice([ranged(key), ranged("a", "z", rng.choice([0, 2])), *writes])
        begin, end = 100 + number * 10 - rng.randrange(overlap), 101 + number * 10 + rng.randrange(overlap)
        if request["Type"] == "txn" and rng.random() < unknown:
            late += [request] * ((luck := rng.random()) < 0.2)
            answer = server.answer(request) if luck > 0.4 else None
            records.append(record(number, request, {"Error": "timeout"}, begin, end))
            continue
        answer = server.answer(request)
        if rng.random() < lies:
            pairs = (answer["Range"] or {}).get("KVs") or [answer]
            wrong = rng.choice([*pairs, answer])
            wrong["Revision" if wrong is answer else "ModRevision"] += rng.choice([-1, 1])
        records.append(record(number, request, answer, begin, end))
    return records


def events_of(records):
    return load_history("\n".join(map(json.dumps, records)).encode()).history


@pytest.mark.usefixtures("always")
@pytest.mark.parametrize("seed", seeds(10))
def test_etcd_agrees_with_brute_force(seed):
    rng = Random(seed)
    for _ in range(15):
        compare(etcd, events_of(served(rng, rng.randint(3, 9), 0.6, "ab", lies=0.2)), Etcd())


@pytest.mark.usefixtures("always")
@pytest.mark.parametrize("is_answered", [True, False])
@pytest.mark.parametrize("survives", [True, False])
def test_revoked_lease_makes_revision(is_answered, survives):
    server, request = Server(), put("a", "1")
    request["Txn"]["OperationsOnSuccess"][0]["Put"]["LeaseID"] = 7
    server.answer(request)
    if not survives:
        server.answer(delete("a"))
    revoke = {"Type": "leaseRevoke", "LeaseRevoke": {"LeaseID": 7}}
    records = [
        record(4, grant(7), {"Revision": 1}, 0, 1),
        record(0, request, {"Error": "timeout"}, 0, 1),
        record(1, {"Type": "compact"}, {"Revision": -1}, 0, 4),
        record(2, revoke, {"Revision": 3} if is_answered else {"Error": "timeout"}, 2, 3),
        record(3, ranged("a"), server.answer(ranged("a")) | {"Revision": 3}, 5, 6),
    ]
    compare(etcd, events_of(records), Etcd())
    assert (Linearizable(Etcd()).check(events_of(records)).status is Status.VALID) is not survives


def timed_out_creates(count):
    server, keys = Server(), [f"k{number:03}" for number in range(count)]
    records = [record(n, put(key, key, 0), {"Error": "timeout"}, n, 500) for n, key in enumerate(keys)]
    for key in Random(0).sample(keys, count - 3):
        server.answer(put(key, key, 0))
    return [*records, record(count, ranged("a", "z"), server.answer(ranged("a", "z")), 600, 601)]


def test_reads_order_timed_out_writes():
    records = timed_out_creates(40)
    assert Linearizable(Etcd(), steps=STEPS).check(events_of(records)).status is Status.VALID
    records[-1]["Output"]["Range"]["KVs"][5]["Value"] = {"Value": "never sent"}
    assert Linearizable(Etcd(), steps=STEPS).check(events_of(records)).status is Status.INVALID


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_etcd_with_many_unknown_writes(seed):
    records = served(Random(seed), 200, 0.4, "abcde")
    assert Linearizable(Etcd(), steps=STEPS).check(events_of(records)).status is Status.VALID
    records.append(record(200, ranged("a"), Server().answer(ranged("a")), 9000, 9001))
    verdict = Linearizable(Etcd(), steps=STEPS).check(events_of(records))
    assert verdict.status is Status.INVALID
    assert "had been returned before" in verdict.summary
