"""The write after which a race is named."""

from stormcellar.harness.races.causes import write_of_same_row
from stormcellar.harness.statements.sql.accesses import accesses
from tests.support.steps import step


def test_write_of_another_row_is_innocent():
    [change] = accesses("UPDATE orders SET status = 4 WHERE id = 4")
    other, same = (step(f"UPDATE orders SET status = 5 WHERE id = {id}") for id in (5, 4))
    assert write_of_same_row([other, same], change) is same
    assert write_of_same_row([other], change) is None
