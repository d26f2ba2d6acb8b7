"""The judge on generated services, against what is known about them."""

import json
import random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.serial.facts import Facts, Reply, Span
from stormcellar.checkers.serial.findings import Needs
from stormcellar.checkers.serial.judge import judge
from tests.support.model_service import USERS, ModelService, failures
from tests.support.programs.generated_service import BREAKABLE, assembled
from tests.support.seeds import seeds

HOLDS = (1, 2, 4, 7, 8)


@pytest.mark.parametrize("seed", seeds(6))
@pytest.mark.parametrize("variant", range(2 * len(BREAKABLE)))
def test_only_planted_bug_is_found(seed, variant):
    handle, broken = assembled(seed * 2 * len(BREAKABLE) + variant)
    service = ModelService(handle, seed=seed)
    if broken is None:
        assert [judge(service.race(steps)).findings for steps in HOLDS] == [()] * len(HOLDS)
    else:
        names = [name for steps in HOLDS[:2] for name in failures(service.race(steps))]
        expected = "response: POST /a" if broken in ("ticket", "voucher") else broken
        assert names
        assert all(expected in name for name in names)


statements = st.lists(
    st.tuples(st.sampled_from(["read", "write", "insert", "delete"]), st.integers(1, 2)),
    min_size=1,
    max_size=4,
)
ROWS = {"t": [("x", "1"), ("y", "2")]}


def program(steps):
    def handle(db, user):
        total = len(steps)
        for verb, id in steps:
            row = db.data.get(("t", id))
            if verb == "insert":
                db.insert("log", user, json.dumps({"total": total, "token": db.token()}))
            elif row and verb == "read":
                total += int(row[1])
            elif row and verb == "write":
                db.update("t", id, str(total))
            else:
                db.delete("t", id)
            yield
        return 200, ""

    return handle


def essence(db):
    return db.rows("t"), sorted((user, json.loads(entry)["total"]) for _, user, entry in db.rows("log"))


@given(statements, statements, st.randoms())
def test_exactly_serial_outcomes_pass(first, second, chance):
    handlers = program(first), program(second)
    service = ModelService(*handlers, old_rows=ROWS)

    def played(turns):
        service.db.restore(service.db.old)
        running = [handle(service.db, user) for handle, user in zip(handlers, USERS, strict=True)]
        for turn in turns:
            next(running[turn])
        return essence(service.db)

    turns = [0] * len(first) + [1] * len(second)
    serial = [played(turns), played(turns[::-1])]
    for order in (turns, turns[::-1], *(chance.sample(turns, len(turns)) for _ in range(4))):
        is_serial = played(order) in serial
        facts = service.facts((Span(0, 0, 2), Span(1, 1, 3)), [Reply(200)] * 2, service.db.now())
        assert (not failures(facts)) == is_serial


def test_stored_facts_give_same_verdict():
    facts = ModelService(assembled(3)[0]).race(2)
    assert failures(facts)
    assert judge(msgspec.json.decode(msgspec.json.encode(facts), type=Facts)) == judge(facts)


def test_judge_asks_for_experiments():
    facts = ModelService(assembled(0)[0]).race(2)
    assert judge(msgspec.structs.replace(facts, serial=())) == Needs((facts.serial[0][0],))


@pytest.mark.parametrize("seed", seeds(4))
def test_order_of_tries_is_irrelevant(seed):
    def verdicts(holds):
        service = ModelService(assembled(2 * seed + 1)[0])
        return {steps: failures(service.race(steps)) for steps in holds}

    assert verdicts(random.Random(seed).sample(HOLDS, len(HOLDS))) == verdicts(HOLDS)


@pytest.mark.parametrize("links_last_product", [False, True])
def test_generic_keys_may_be_equal(links_last_product):
    """As in Django's `object_id`, one column has the ids of several tables."""

    def create(db, user):
        product = db.insert("products", user, "")
        yield
        linked = max(id for id, *_ in db.rows("products")) if links_last_product else product
        owner = db.insert("owners", user, str(product))
        for kind, id in (("product", linked), ("type", 1), ("owner", owner)):
            db.insert("versions", kind, str(id))
        return 201, ""

    assert bool(failures(ModelService(create).race(1))) == links_last_product
