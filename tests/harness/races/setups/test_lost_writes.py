"""A replay only counts if it changes the tables that its original changed."""

import pytest

from stormcellar.checkers.serial.statuses import CALL
from stormcellar.harness.races.model.messages import Executed
from stormcellar.harness.races.model.operations import Operation, RequestId
from stormcellar.harness.races.setups.lost_writes import lost_tables, steps_of

ORDER, LOG = "INSERT INTO orders VALUES (1)", "INSERT INTO log VALUES (1)"


def executed(statements: list[str], is_in_test: bool) -> list[Executed]:
    """A statement that ends with `WHERE false` changes no row. A test's transaction is always open."""
    found, is_open = [], is_in_test
    for text in statements:
        is_open = is_in_test or text == "BEGIN" or (is_open and text not in ("COMMIT", "ROLLBACK"))
        found.append(Executed(1, "sql", text, text.endswith("WHERE false"), is_open))
    return found


def lost(original: list[str], replayed: list[str], status: int = 200) -> set[str]:
    id = RequestId("test", "call", "POST", 0)
    operation = Operation(id, "POST /", status, "", inserts=frozenset({"orders", "log"}))
    return lost_tables(operation, executed(original, True), list(steps_of(executed(replayed, False))), [])


@pytest.mark.parametrize(
    ("original", "replayed"),
    [
        ([ORDER, LOG], [LOG]),
        ([LOG], [LOG]),  # a task of the original has written the order after the response
        ([ORDER, LOG], ["BEGIN", ORDER, "ROLLBACK", LOG]),
        ([LOG, ORDER], [LOG, "BEGIN", ORDER]),
        (["DELETE FROM orders", LOG], ["DELETE FROM orders WHERE false", LOG]),
    ],
)
def test_missing_write_is_named(original: list[str], replayed: list[str]) -> None:
    assert lost(original, replayed) == {"orders"}


@pytest.mark.parametrize(
    ("original", "replayed"),
    [
        ([ORDER, LOG], ["BEGIN", ORDER, "COMMIT", "BEGIN", LOG, "COMMIT", "BEGIN", LOG, "ROLLBACK"]),
        ([LOG, 'SAVEPOINT "s"', ORDER, 'ROLLBACK TO SAVEPOINT "s"'], [LOG, "BEGIN", ORDER, "ROLLBACK"]),
        (["DELETE FROM orders WHERE false", LOG], ["DELETE FROM orders WHERE false", LOG]),
    ],
)
def test_ineffective_write_is_not_missed(original: list[str], replayed: list[str]) -> None:
    assert not lost(original, replayed)


def test_refusal_need_not_commit() -> None:
    assert not lost([ORDER, LOG], ["BEGIN", ORDER, LOG, "ROLLBACK"], status=409)


def test_call_that_changed_nothing_loses_nothing():
    """Its test has deleted the instance that it passes, so a replay does not get as far as the statement."""
    call = Operation(
        RequestId("test", "call", f"{CALL} 7", 0), "call remove", 200, "", changes=frozenset({"orders"})
    )
    assert call.id.is_call
    assert lost_tables(call, executed(["DELETE FROM orders WHERE false"], True), [], []) == set()
    assert lost_tables(call, executed(["DELETE FROM orders"], True), [], []) == {"orders"}
