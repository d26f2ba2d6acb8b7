"""Values that differ from play to play are still checked, or else named."""

import random

import pytest

from stormcellar.checkers.serial.findings import Judged
from stormcellar.checkers.serial.judge import judge
from tests.support.model_service import LOCK, ModelService, failures
from tests.support.seeds import seeds

FILLED_S = 1_700_000_000


def changing(change, has_lock):
    def handle(db, user):
        yield LOCK if has_lock else None
        value = db.rows("account")[0][2]
        yield
        db.update("account", 1, change(db, value))
        return 204, ""

    return handle


def account(change, has_lock, value="100", seed=0):
    return ModelService(changing(change, has_lock), old_rows={"account": [("ann", value)]}, seed=seed)


@pytest.mark.parametrize("seed", seeds(6))
@pytest.mark.parametrize("has_lock", [False, True])
def test_bucket_loses_no_tokens(seed, has_lock):
    chance = random.Random(seed)
    per_s, cost = 10 ** chance.uniform(-6, -2), chance.choice([1, 30, 50])

    def spend(db, tokens):
        return repr(float(tokens) + (db.now() - FILLED_S) * per_s - cost)

    assert failures(account(spend, has_lock).race(2)) == ([] if has_lock else ["race: account.value"])


@pytest.mark.parametrize("seed", seeds(20))
def test_random_number_is_no_race(seed):
    service = account(lambda db, _: str(db.choice(range(1_000_000))), has_lock=False, seed=seed)
    assert not judge(service.race(2)).findings


def test_encrypted_column_is_named():
    def encrypt(db, _):
        return db.token()

    assert judge(account(encrypt, has_lock=False).race(2)) == Judged(uncompared=("account.value",))
    assert judge(account(lambda db, _: str(db.now()), has_lock=False).race(2)) == Judged()


@pytest.mark.parametrize("spelling", ["R-{:05}", "{:x}/2031", "receipt number {}"])
@pytest.mark.parametrize("has_lock", [False, True])
def test_numbers_of_receipts_differ(spelling, has_lock):
    def handle(db, user):
        yield LOCK if has_lock else None
        last = max([id for id, *_ in db.rows("receipts")], default=0)
        yield
        db.insert("receipts", user, spelling.format(last + 1))
        return 201, ""

    assert failures(ModelService(handle).race(2)) == ([] if has_lock else ["race: receipts.value"])


@pytest.mark.parametrize("seed", seeds(4))
@pytest.mark.parametrize("has_lock", [False, True])
def test_wrong_link_in_set_is_found(seed, has_lock):
    """The order depends on the ids, so it changes when the sequences are shifted."""

    def handle(db, user):
        yield LOCK if has_lock else None
        has_post = bool(db.rows("posts"))
        yield
        post = db.insert("posts", user, "")
        tags = [db.insert("tags", user, name) for name in "abcd"]
        for tag in sorted(tags[1:] if has_post else tags[:-1], key=lambda id: hash((id, seed))):
            db.insert("links", str(post), str(tag))
        return 201, ""

    assert failures(ModelService(handle).race(2)) == ([] if has_lock else ["race: links.value"])


@pytest.mark.parametrize("seed", seeds(4))
def test_order_of_set_is_no_race(seed):
    """The overlap gives the tags other ids, and so their links get yet another order."""

    def handle(db, user):
        tags = [db.insert("tags", user, "a")]
        yield
        tags += [db.insert("tags", user, name) for name in "bc"]
        for post in [db.insert("posts", user, name) for name in "wxyz"]:
            for tag in sorted(tags, key=lambda id: hash((id, post, seed))):
                db.insert("links", str(post), str(tag))
        return 201, ""

    assert not judge(ModelService(handle).race(1)).findings
