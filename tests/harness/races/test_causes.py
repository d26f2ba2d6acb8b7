"""The write after which a race is named, and the row for which two calls have raced."""

import pytest

from stormcellar.harness.races.causes import only_race_for_row, write_of_same_row
from stormcellar.harness.statements.sql.accesses import accesses
from tests.harness.one_run.report.explanation.test_build import play
from tests.support.steps import step


def test_write_of_another_row_is_innocent():
    [change] = accesses("UPDATE orders SET status = 4 WHERE id = 4")
    other, same = (step(f"UPDATE orders SET status = 5 WHERE id = {id}") for id in (5, 4))
    assert write_of_same_row([other, same], change) is same
    assert write_of_same_row([other], change) is None


OWN_ROW = "SELECT n FROM shop_order WHERE id = 1 => (0)", "UPDATE shop_order SET n = 1 WHERE id = 1"
CHILDREN = "SELECT id FROM events WHERE order_id = 1 => no rows", "INSERT INTO events (order_id) VALUES (1)"
STOCK = "SELECT n FROM items WHERE id = 1 => (5)", "UPDATE items SET n = 4 WHERE id = 1"
OTHER_ROW = "SELECT n FROM shop_order WHERE id = 2 => (0)", "UPDATE shop_order SET n = 1 WHERE id = 2"
NUMBER = "SELECT max(n) FROM shop_order => (0)", "UPDATE shop_order SET n = 1 WHERE id = 1"


@pytest.mark.parametrize(
    ("races", "is_for_row"),
    [
        ([OWN_ROW, CHILDREN], True),
        ([OWN_ROW, STOCK], False),
        ([OWN_ROW, OTHER_ROW], False),
        ([NUMBER], False),
    ],
)
def test_race_for_shared_rows_remains(races, is_for_row):
    reads = [f"{who} {read}" for who in "AB" for read, _ in races]
    writes = [f"{who} {write} => 1 row" for who in "BA" for _, write in races]
    assert only_race_for_row(play("\n".join(reads + writes)), "Order") == is_for_row
