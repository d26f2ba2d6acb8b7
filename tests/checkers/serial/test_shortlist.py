"""Outcomes with many rows: the work grows with their number, and the index changes no answer."""

import json
import random
from dataclasses import replace
from uuid import UUID

import pytest

from stormcellar.checkers.serial import pieces, shortlist
from stormcellar.checkers.serial.changes import Change
from stormcellar.checkers.serial.facts import Experiment, Outcome
from stormcellar.checkers.serial.judge import has_serial_data, judge
from stormcellar.checkers.serial.model import Model, Sample, matcher_of
from stormcellar.checkers.serial.renaming import Renaming
from stormcellar.checkers.serial.values import Matcher
from tests.support.model_service import ModelService, failures
from tests.support.seeds import seeds


def counted_calls(monkeypatch, owner, name):
    calls, method = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: calls.append(None) or method(*arguments))
    return calls


def importing(count, wrong_in_overlap=False):
    """Inserts users and a profile for each, in a random order, and responds with the users."""

    def handle(db, user):
        others = len(db.rows("users"))
        yield
        is_wrong = wrong_in_overlap and others != len(db.rows("users"))
        names, users = [f"{user} {number}" for number in range(count)], []
        random.Random(db.token()).shuffle(names)
        for name in names:
            token = db.token()
            users.append({"id": db.insert("users", name, token), "name": name, "token": token})
        for at, own in enumerate(users):
            owner = users[0] if is_wrong and at == 1 else own
            db.insert("profiles", "profile", json.dumps({"of": own["name"], "token": owner["token"]}))
        return 201, json.dumps([{"name": own["name"], "token": own["token"]} for own in users])

    return handle


def test_import_takes_linear_work(monkeypatch):
    calls, work = counted_calls(monkeypatch, Matcher, "match"), []
    for count in (20, 60):
        calls.clear()
        assert failures(ModelService(importing(count)).race(1)) == []
        work.append(len(calls))
    assert work[1] < 4 * work[0]


def test_wrong_reference_among_many_rows():
    assert failures(ModelService(importing(9, wrong_in_overlap=True)).race(1)) == ["race: profiles.value"]


def test_bulk_update_takes_linear_work(monkeypatch):
    def outcome(stock):
        changes = [Change("items", "changed", f"id = {id}", {"n": stock}, {"n": "9"}) for id in range(300)]
        return Outcome((), tuple(changes), 0.0, 1.0)

    calls = counted_calls(monkeypatch, Renaming, "cost")
    differences, _ = Model([Sample(Experiment(0, ()), outcome("7"))]).compare(outcome("8"))
    assert len(differences) == len(calls) == 300


def test_too_many_comparisons_are_undecided(monkeypatch):
    facts = ModelService(importing(20)).race(1)
    monkeypatch.setattr(shortlist, "COMPARISONS_MAX", 10)
    monkeypatch.setattr(shortlist, "COMPARISONS_PER_ROW", 0)
    answer = judge(facts)
    assert (answer.is_too_large, answer.ignore) == (True, ("users",))
    assert not has_serial_data(facts)


def random_outcome(chance, began_s, noise):
    """Rows with steady, generated and random values, of which the share `noise` are wrong."""
    tokens = [chance.randbytes(4).hex() for _ in range(20)]
    minute = f"00:{int(began_s) // 60:02}"
    changes = []
    for number, token in enumerate(tokens):
        values = {
            "name": f"row {number % 7}\nof {tokens[number % 3]}",
            "token": token,
            "at": minute if number % 2 else "2031-01-01",
            "role": chance.choice(["admin", "a guest", "", None]) if number % 3 else None,
            "data": json.dumps({"tags": [number % 4, tokens[number // 2]], "x": None}, indent=number % 2),
        }
        for column in values:
            if chance.random() < noise:
                values[column] = chance.choice([None, "[]", "row 1", chance.choice(tokens)])
        changes.append(Change("rows", "new", "", values))
    chance.shuffle(changes)
    return Outcome((), tuple(changes), began_s, began_s + 1)


@pytest.mark.parametrize("seed", seeds(6))
def test_index_changes_no_answer(monkeypatch, seed):
    chance = random.Random(seed)
    got = random_outcome(chance, 0.0, noise=chance.choice([0, 0.02, 0.2]))
    began_s = chance.choice([10.0, 70.0])
    plays = [random_outcome(chance, began_s + at, noise=0) for at in range(1 + seed % 3)]
    model = Model([Sample(Experiment(0, ()), play) for play in plays])
    matcher = replace(matcher_of(got, model.samples), keeps_order=False)
    got_items, *items = ([dict(change.values) for change in own.changes] for own in (got, *plays))

    def answers():
        return model.compare(got), matcher.match(("body",), got_items, items)

    with_index = answers()
    monkeypatch.setattr(shortlist, "MANY", 1_000)
    assert answers() == with_index


def test_random_uuids_keep_their_order():
    chance = random.Random(0)
    first, other = ([str(UUID(int=chance.getrandbits(128), version=4)) for _ in range(300)] for _ in range(2))
    assert pieces.counterparts(first, other) == list(range(300))


def test_counterpart_shares_most_words():
    assert pieces.counterparts(["a b x", "a c y", "d"], ["d e", "a c y b", "a b x x2 y"]) == [2, 1, 0]
