"""Histories of a small store that answers like etcd, in the form of etcd's robustness tests."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random
from typing import Any

import pytest

from stormcellar.checkers.choice import choose
from stormcellar.checkers.formats import load_history
from stormcellar.checkers.history import HistoryError, pair
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.linear.fast_paths.revisions import etcd
from stormcellar.checkers.linear.problem import Call, calls_of
from stormcellar.checkers.models import Etcd, EtcdWithOthers, model_named
from stormcellar.checkers.verdict import Status, Verdict
from tests.support.seeds import seeds

Json = dict[str, Any]


def put(key: str, value: str, expected: int | None = None) -> Json:
    conditions = [] if expected is None else [{"Key": key, "ExpectedRevision": expected}]
    success = [{"Type": "put-operation", "Put": {"Key": key, "Value": {"Value": value}}}]
    failure = [{"Type": "range-operation", "Range": {"Start": key, "End": ""}}]
    request = {"Conditions": conditions, "OperationsOnSuccess": success, "OperationsOnFailure": failure}
    return {"Type": "txn", "Txn": request, "Range": None}


def delete(key: str) -> Json:
    operations = [{"Type": "delete-operation", "Delete": {"Key": key}}]
    return {"Type": "txn", "Txn": {"OperationsOnSuccess": operations}, "Range": None}


def ranged(start: str, end: str = "", limit: int = 0) -> Json:
    return {
        "Type": "range",
        "Txn": None,
        "Range": {"Start": start, "End": end, "Limit": limit, "Revision": 0},
    }


def past(key: str, revision: int) -> Json:
    return {"Type": "range", "Range": {"Start": key, "End": "", "Revision": revision}}


def compact(revision: int) -> Json:
    return {"Type": "compact", "Compact": {"Revision": revision}}


def grant(lease: int) -> Json:
    return {"Type": "leaseGrant", "LeaseGrant": {"LeaseID": lease}}


def revoke(lease: int) -> Json:
    return {"Type": "leaseRevoke", "LeaseRevoke": {"LeaseID": lease}}


def leased(key: str, lease: int) -> Json:
    request = put(key, "leased")
    request["Txn"]["OperationsOnSuccess"][0]["Put"]["LeaseID"] = lease
    return request


COMPACTED: Json = {"ClientError": "mvcc: required revision has been compacted"}
FUTURE: Json = {"ClientError": "mvcc: required revision is a future revision"}
DONE: Json = {"Compact": {}, "Revision": -1}


class Server:
    """A store that keeps revisions as etcd does."""

    def __init__(self) -> None:
        self.revision = 1
        self.keys: dict[str, tuple[str, int]] = {}
        self.compacted = -1
        self.lease_of: dict[str, int] = {}

    def answer(self, request: Json) -> Json:
        if request["Type"] == "compact":
            return self._compact(request["Compact"]["Revision"])
        if request["Type"] == "leaseRevoke":
            lease = request["LeaseRevoke"]["LeaseID"]
            kept = {key: entry for key, entry in self.keys.items() if self.lease_of[key] != lease}
            self.revision += kept != self.keys
            self.keys = kept
        if request["Type"] in ("leaseGrant", "leaseRevoke"):
            return {"Revision": self.revision}
        asked = (request.get("Range") or {}).get("Revision")
        if asked and not self.compacted <= asked <= self.revision:
            return FUTURE if asked > self.revision else COMPACTED
        if request["Type"] == "range":
            return {"Range": self._range(request["Range"]), "Txn": None, "Revision": self.revision}
        txn = request["Txn"]
        holds = all(
            self.keys.get(each["Key"], ("", 0))[1] == each["ExpectedRevision"]
            for each in txn.get("Conditions", [])
        )
        results = [self._do(each) for each in txn["OperationsOnSuccess" if holds else "OperationsOnFailure"]]
        return {"Txn": {"Failure": not holds, "Results": results}, "Range": None, "Revision": self.revision}

    def _compact(self, revision: int) -> Json:
        if not self.compacted < revision <= self.revision:
            return FUTURE if revision > self.revision else COMPACTED
        self.compacted = revision
        return DONE

    def _do(self, operation: Json) -> Json:
        if operation["Type"] == "range-operation":
            return self._range(operation["Range"])
        if operation["Type"] == "delete-operation":
            deleted = self.keys.pop(operation["Delete"]["Key"], None) is not None
            self.revision += deleted
            return {"KVs": None, "Count": 0, "Deleted": int(deleted)}
        self.revision += 1
        self.lease_of[operation["Put"]["Key"]] = operation["Put"].get("LeaseID", 0)
        self.keys[operation["Put"]["Key"]] = (operation["Put"]["Value"]["Value"], self.revision)
        return {"KVs": None, "Count": 0, "Deleted": 0}

    def _range(self, asked: Json) -> Json:
        begin, end = asked["Start"], asked["End"] or asked["Start"] + "\0"
        found = sorted(key for key in self.keys if begin <= key < end)
        shown = found[: asked.get("Limit") or None]
        kvs = [{"Key": k, "Value": {"Value": self.keys[k][0]}, "ModRevision": self.keys[k][1]} for k in shown]
        return {"KVs": kvs, "Count": len(found)}


def record(client: int, request: Json, answer: Json, call: int, end: int) -> Json:
    return {"ClientId": client, "Input": request, "Call": call, "Output": answer, "Return": end}


def judged(records: list[Json], tmp_path: Path, model: str | None = None) -> Verdict:
    file = tmp_path / "operations.json"
    file.write_text("\n".join(map(json.dumps, records)))
    history = load_history(file).history
    return Linearizable(model_named(model or str(choose(history).model))).check(history)


def recorded(rng: Random, count: int) -> list[Json]:
    """The requests of four clients, each served at one moment; some are not answered."""
    server, records = Server(), []
    for number in range(count):
        key, known = rng.choice("abc"), rng.choice(list(server.keys.values()) or [("", 0)])[1]
        requests = [
            ranged(key),
            ranged("a", "z", 2),
            put(key, str(number), known),
            put(key, "x"),
            delete(key),
        ]
        request = rng.choice(requests)
        if rng.random() < 0.1:
            if rng.random() < 0.5:
                server.answer(request)
            records.append(record(10 + number, request, {"Error": "timeout"}, number * 10, count * 20))
            continue
        begin, end = number * 10 - rng.randrange(8), number * 10 + 1 + rng.randrange(8)
        records.append(record(number % 4, request, server.answer(request), begin, end))
    return records


@pytest.mark.parametrize("seed", seeds(20))
def test_histories_of_correct_store(seed: int, tmp_path: Path) -> None:
    records = recorded(Random(seed), 60)
    assert judged(records, tmp_path, Etcd.name).status is Status.VALID
    assert judged(records, tmp_path, EtcdWithOthers.name).status is Status.VALID
    assert judged(records[::2], tmp_path, EtcdWithOthers.name).status is Status.VALID


def served(*requests: Json) -> list[Json]:
    """Requests one after the other."""
    server = Server()
    return [record(0, each, server.answer(each), 10 * n, 10 * n + 5) for n, each in enumerate(requests)]


@pytest.mark.parametrize("model", [Etcd.name, EtcdWithOthers.name])
@pytest.mark.parametrize(
    ("number", "change"),
    [
        (1, {"Revision": 1}),
        (1, {"Range": {"KVs": [], "Count": 0}}),
        (1, {"Range": {"KVs": [{"Key": "a", "Value": {"Value": "2"}, "ModRevision": 2}], "Count": 1}}),
        (2, {"Txn": {"Failure": True, "Results": [{"KVs": [], "Count": 0}]}, "Revision": 2}),
        (3, {"Txn": {"Failure": False, "Results": [{"Deleted": 0}]}, "Revision": 3}),
    ],
)
def test_wrong_answers_are_found(model: str, number: int, change: Json, tmp_path: Path) -> None:
    records = served(put("a", "1"), ranged("a"), put("a", "2", 2), delete("a"))
    assert judged(records, tmp_path, model).status is Status.VALID
    records[number]["Output"] |= change
    assert judged(records, tmp_path, model).status is Status.INVALID


def test_revisions_of_other_clients(tmp_path: Path) -> None:
    records = served(put("a", "1"), put("b", "1"), put("b", "2"), ranged("a", "c"))
    assert judged(records, tmp_path).summary.endswith(f"(model {Etcd.name})")
    del records[1:3]
    assert judged(records, tmp_path).summary.endswith(f"(model {EtcdWithOthers.name})")
    assert judged(records, tmp_path, Etcd.name).status is Status.INVALID


def test_requests_without_their_fields(tmp_path: Path) -> None:
    records = served(ranged("a"))
    records[0]["Input"]["Range"].clear()
    with pytest.raises(HistoryError, match="of etcd"):
        judged(records, tmp_path)


TWO = (put("a", "1"), put("b", "1"))
BACKWARDS = {"Range": {"KVs": [{"Key": "b", "ModRevision": 3}, {"Key": "a", "ModRevision": 2}], "Count": 2}}
OLD = {"Range": {"KVs": [], "Count": 0}, "Revision": 3}
WRONG_LAST_ANSWERS: dict[str, tuple[tuple[Json, ...], Json]] = {
    "compaction refused without cause": ((*TWO, compact(2)), COMPACTED),
    "compaction refused as future": ((*TWO, compact(3)), FUTURE),
    "compacted twice": ((*TWO, compact(2), compact(2)), DONE),
    "compacted backwards": ((*TWO, compact(3), compact(2)), DONE),
    "compacted the future": ((*TWO, compact(4)), DONE),
    "read of a compacted revision": ((*TWO, compact(3), past("a", 2)), OLD),
    "read of the future": ((*TWO, past("a", 4)), OLD),
    "read refused without cause": ((*TWO, compact(2), past("a", 2)), COMPACTED),
    "keys out of order": ((*TWO, ranged("a", "c")), BACKWARDS | {"Revision": 3}),
    "key outside the range": (
        (*TWO, ranged("a")),
        {"Range": {"KVs": [{"Key": "a", "ModRevision": 2}, {"Key": "b", "ModRevision": 3}]}, "Revision": 3},
    ),
    "result too many": ((put("a", "1"),), {"Txn": {"Results": [{}, {}]}, "Revision": 2}),
    "grant at an old revision": ((*TWO, grant(7)), {"Revision": 2}),
}


@pytest.mark.parametrize("name", WRONG_LAST_ANSWERS)
def test_rule_of_etcd_is_judged(name: str, tmp_path: Path) -> None:
    requests, answer = WRONG_LAST_ANSWERS[name]
    records = served(*requests)
    assert judged(records, tmp_path, Etcd.name).status is Status.VALID
    records[-1]["Output"] = answer
    assert judged(records, tmp_path, Etcd.name).status is Status.INVALID


@pytest.mark.parametrize(
    ("before", "status"),
    [((grant(7),), Status.VALID), ((grant(8),), Status.INVALID), ((grant(7), revoke(7)), Status.INVALID)],
)
def test_put_needs_its_lease(before: tuple[Json, ...], status: Status, tmp_path: Path) -> None:
    assert judged(served(*before, leased("a", 7)), tmp_path, Etcd.name).status is status


def test_dead_lease_is_named(tmp_path: Path) -> None:
    verdict = judged(served(grant(7), put("b", "1"), revoke(7), leased("a", 7)), tmp_path)
    assert [each["f"] for each in verdict.details["operations"]] == ["leaseGrant", "leaseRevoke", "txn"]


def test_others_may_compact_and_grant(tmp_path: Path) -> None:
    records = served(*TWO, compact(3), grant(7), compact(2), leased("c", 7))
    verdict = judged(records[:1] + records[4:], tmp_path)
    assert verdict.status is Status.VALID
    assert [phrase.split()[1] for phrase in verdict.details["not_judged"]] == ["reasons", "leases"]


def maintained(rng: Random, count: int, lies: float = 0) -> list[Json]:
    """Overlapping requests with compactions and leases. A lie replaces an answer about a past revision."""
    server, records, leases = Server(), [], list[int]()
    for number in range(count):
        near = max(1, server.revision - rng.randrange(-1, 4))
        requests = [
            put("a", str(number)),
            put("b", str(number)),
            compact(near),
            past("a", near),
            grant(number + 1),
        ]
        usable = [lease for lease in leases if lease < number - 3]
        requests += [leased("c", usable[0]), revoke(usable[0])] if usable else []
        request, begin = rng.choice(requests), number * 10 - rng.randrange(15)
        if request["Type"] == "leaseRevoke":
            leases.remove(usable[0])
        if request["Type"] != "leaseGrant" and rng.random() < 0.2:
            if rng.random() < 0.5:
                server.answer(request)
            records.append(record(number, request, {"Error": "timeout"}, begin, count * 20))
            continue
        answer = server.answer(request)
        leases += [number + 1] if request["Type"] == "leaseGrant" else []
        if request["Type"] == "compact" and rng.random() < lies:
            answer = rng.choice([DONE, COMPACTED, FUTURE])
        records.append(record(number, request, answer, begin, number * 10 + 1 + rng.randrange(15)))
    return records


def calls_in(records: list[Json], tmp_path: Path) -> list[Call]:
    (tmp_path / "operations.json").write_text("\n".join(map(json.dumps, records)))
    return calls_of(pair(load_history(tmp_path / "operations.json").history), Etcd(), "mismatch")


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(30))
def test_shortcut_agrees_on_compactions(seed: int, tmp_path: Path) -> None:
    records = maintained(Random(seed), 16, lies=0.3)
    decision = etcd(calls_in(records, tmp_path), Etcd())
    history = load_history(tmp_path / "operations.json").history
    searched = Linearizable(type("Searched", (Etcd,), {})()).check(history)
    assert decision is None or (decision.order is not None) == (searched.status is Status.VALID)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3))
def test_compactions_among_many_timeouts(seed: int, tmp_path: Path) -> None:
    """The wrong call is blamed, although a grant is still in progress when it returns."""
    records = maintained(Random(seed), 100)
    assert judged(records, tmp_path, Etcd.name).status is Status.VALID
    last = max(each["Output"].get("Revision", 0) for each in records)
    records.append(record(998, grant(998), {"Revision": last}, 985, 10_002))
    records.append(record(999, compact(1000), COMPACTED, 10_000, 10_001))
    assert "refused a compaction of revision 1000" in judged(records, tmp_path, Etcd.name).summary
