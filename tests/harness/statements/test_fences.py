import pytest

from stormcellar.checkers.serial.facts import ANY_TOKEN
from stormcellar.harness.statements.fences import tokens_in
from tests.support.steps import step


@pytest.mark.parametrize(
    "text",
    [
        "UPDATE accounts SET balance = 90 WHERE turn = 7",
        'UPDATE "accounts" SET "balance" = 90 WHERE ("accounts"."Turn" = 7::INTEGER AND name = \'ann\')',
        "UPDATE accounts SET balance = balance - 10, turn = 7 WHERE turn < 7",
        "UPDATE accounts SET balance = 90 WHERE EXISTS (SELECT 1 FROM locks WHERE turn = 7)",
        "DELETE FROM jobs WHERE turn = '7'",
    ],
)
def test_write_checks_a_token(text):
    assert list(tokens_in(step(text))) == [("turn", "7")]


@pytest.mark.parametrize(
    "text",
    [
        "UPDATE locks SET turn = turn + 1, until = now() + interval '5 s' WHERE until < now() RETURNING turn",
        'UPDATE "locks" SET "turn" = ("locks"."turn" + 1), "at" = 9.5 WHERE "at" <= 4.5 RETURNING "turn"',
        "INSERT INTO locks VALUES ('a', 1, 9.5) ON CONFLICT (name) DO UPDATE SET turn = locks.turn + 1, "
        "until = excluded.until WHERE locks.until < 4.5 RETURNING turn",
    ],
)
def test_lease_gives_out_a_token(text):
    assert list(tokens_in(step(text))) == [("turn", ANY_TOKEN)]


@pytest.mark.parametrize(
    "text",
    [
        "SELECT balance FROM accounts WHERE turn = 7",
        "UPDATE coupons SET used = used + 1, name = 'a' WHERE used < 7",
        "UPDATE coupons SET used = 8, name = 'a' WHERE used = 7",
        "UPDATE coupons SET name = 'a' WHERE used <= 7",
        "UPDATE items SET sold = sold + 1, stock = stock - 1 WHERE stock > 0 RETURNING sold",
        "UPDATE locks SET visits = visits + 1, until = 30.5 WHERE until < 0.5 RETURNING until",
        "UPDATE players SET best = 7 WHERE best < 7",
        "UPDATE coupons SET name = 'a' WHERE price = 7.5 OR day = '2024-05-01' OR used = 70 + 1",
    ],
)
def test_other_condition_is_no_token(text):
    assert list(tokens_in(step(text))) == []
