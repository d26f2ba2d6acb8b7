"""What the judge allows after a crash under a lease in a row, beside the bugs that it must still find."""

from stormcellar.checkers.serial.judge import judge
from tests.support.model_service import ModelService, failures, lesser

TABLES = ("cards", "locks", "turns", "visits")
ROWS = {table: [(table, "0")] for table in TABLES}
TAKEN, PAID = 1, 2


def number(db, table):
    return float(db.rows(table)[0][2])


def paying(lease_s=3, checks_token=True, also=lambda db: None, at_last=lambda db: None):
    def handle(db, user):
        if number(db, "locks") > db.now():
            return 409, ""
        db.update("locks", 1, str(db.now() + lease_s))
        db.increment("turns")
        also(db)
        yield
        if checks_token:
            db.tokens.add(("value", db.rows("turns")[0][2]))
        db.update("cards", 1, str(number(db, "cards") + 10))
        yield
        at_last(db)
        db.update("locks", 1, "0")
        return 200, ""

    return handle


def crashed(handle, steps, long_lease_s=0):
    return ModelService(handle, old_rows=ROWS).crash(steps, long_lease_s=long_lease_s)


def visit(db):
    db.update("visits", 1, str(number(db, "visits") + 10))


def test_crash_uses_up_a_token():
    facts = crashed(paying(), TAKEN)
    assert failures(facts) == []
    assert "lease: turns.value" in lesser(facts)


def test_unchecked_counter_is_no_token():
    assert failures(crashed(paying(checks_token=False), TAKEN))


def test_repeated_work_beside_a_token():
    [found] = judge(crashed(paying(also=visit), TAKEN)).findings
    assert found.kind == "data"
    assert "visits (id = 1): value is 20.0 instead of 10.0" in found.lines[-1]


def test_crash_before_the_release():
    facts = crashed(paying(checks_token=False), PAID)
    assert (failures(facts), lesser(facts)) == ([], ["lease: locks.value"])


def test_work_is_missing_before_the_release():
    assert "visits.value" in failures(crashed(paying(at_last=visit), PAID))[0]


def test_lease_that_never_expires():
    assert failures(crashed(paying(lease_s=1e6), PAID))


def test_long_lease_is_not_awaited():
    facts = crashed(paying(lease_s=3_600), PAID, long_lease_s=3_600)
    assert (failures(facts), lesser(facts)) == ([], ["lease: locks.value"])


def test_half_done_under_a_long_lease():
    assert failures(crashed(paying(lease_s=3_600, at_last=visit), PAID, long_lease_s=3_600))
