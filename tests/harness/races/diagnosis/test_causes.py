"""The write after which a race is named, and the row for which two calls have raced."""

from types import SimpleNamespace

import pytest

from stormcellar.checkers.serial.findings import Harm, SerialAnomaly, about_replies
from stormcellar.harness.overlaps.diagnosis.causes import likeliest_first, stale_reads
from stormcellar.harness.overlaps.diagnosis.scene import Scene
from stormcellar.harness.races.diagnosis.causes import Attribution, has_spoiled_own_row
from stormcellar.harness.races.diagnosis.doubts import is_under_admins_lock, only_race_for_one_row
from stormcellar.harness.races.diagnosis.writers import write_of_same_row
from stormcellar.harness.races.model.operations import ModelTable, Operation, RequestId
from stormcellar.harness.statements.sql.accesses import accesses
from stormcellar.harness.statements.step import Origin
from tests.harness.overlaps.diagnosis.test_build import play
from tests.support.steps import step


def test_write_of_another_row_is_innocent():
    [change] = accesses("UPDATE orders SET status = 4 WHERE id = 4")
    other, same = (step(f"UPDATE orders SET status = 5 WHERE id = {id}") for id in (5, 4))
    assert write_of_same_row([other, same], change) is same
    assert write_of_same_row([other], change) is None


@pytest.mark.parametrize(("error", "difference"), [("KeyError: 1", "KeyError: 1"), ("", "POST / got 500")])
def test_server_error_says_what_failed(error, difference):
    """A view may catch its exception, and answer with 500 by itself."""
    anomaly = about_replies("500", "POST /", "POST / got 500", ["one at a time: 201, 202"], Harm.SINGLE_ERROR)
    played = SimpleNamespace(executions=[SimpleNamespace(ended=SimpleNamespace(error=error))])
    attribution = SimpleNamespace(kind="error", anomaly=anomaly, played=played, blamed=0)
    assert Attribution._difference(attribution) == difference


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
@pytest.mark.parametrize(("own", "other"), [("shop_order", "items"), ("deliveries", "daily_orders")])
def test_race_for_shared_rows_remains(races, is_for_row, own, other):
    """Only the ORM says which table is that of `Order`, whatever the tables are called."""
    reads = [f"{who} {read}" for who in "AB" for read, _ in races]
    writes = [f"{who} {write} => 1 row" for who in "BA" for _, write in races]
    script = "\n".join(reads + writes).replace("shop_order", own).replace("items", other)
    order = ModelTable("Order", own, "id", frozenset({("events", "order_id")}))
    assert only_race_for_one_row(play(script), order) == is_for_row


def likeliest(*lines):
    return likeliest_first(stale_reads(Scene(play("\n".join(lines)), ())), ())[0]


@pytest.mark.parametrize(
    ("change", "wrong", "is_spoiled"),
    [
        (OWN_ROW[1], "shop_order.n", True),
        (OWN_ROW[1], "extra row in shop_order", False),
        ("DELETE FROM shop_order WHERE id = 1", "extra row in shop_order", True),
    ],
)
def test_save_explains_no_other_row(change, wrong, is_spoiled):
    stale = likeliest(f"A {OWN_ROW[0]}", f"B {change} => 1 row", f"A {OWN_ROW[1]} => 1 row")
    finding = SerialAnomaly("data", "", "", tables=["shop_order"], columns=[wrong])
    assert has_spoiled_own_row(stale, finding) == is_spoiled


def test_last_empty_read_is_the_check():
    reads = [
        f"A SELECT id FROM events WHERE n > {n} => {rows}" for n, rows in enumerate(["no rows"] * 2 + ["(1)"])
    ]
    stale = likeliest(*reads, f"B {CHILDREN[1]} => 1 row", f"A {CHILDREN[1]} => 1 row")
    assert stale.read.step.text.endswith("n > 1")


HOOK = Origin("admin.py", 10, "response_change")
IN_HOOK, IN_VIEW = HOOK._replace(line=12), Origin("views.py", 5, "pay")


@pytest.mark.parametrize(
    ("read", "change", "follows_save", "is_locked"),
    [
        (IN_HOOK, IN_HOOK, True, True),
        (HOOK, IN_HOOK, True, False),  # the read of an argument
        (IN_HOOK, IN_VIEW, True, False),
        (IN_HOOK, IN_HOOK, False, False),
    ],
)
def test_admin_protects_only_later_reads(read, change, follows_save, is_locked):
    stale = likeliest(f"A {CHILDREN[0]}", f"B {CHILDREN[1]} => 1 row", f"A {CHILDREN[1]} => 1 row")
    stale.read.step.origin, stale.change.step.origin = read, change
    call = Operation(
        RequestId("test", "call", "", 0), "", 302, "", function=HOOK, follows_admins_save=follows_save
    )
    assert is_under_admins_lock(stale, [call] * 3) == is_locked
