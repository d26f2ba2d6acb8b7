import pytest

from stormcellar.harness.statements.deadlines import leases_s
from tests.support.steps import step

NOW_S = 1_700_000_000.3  # 2023-11-14 22:13:20


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("UPDATE jobs SET until = now() + interval '30 seconds'", {30}),
        ("UPDATE jobs SET until = '2023-11-14 22:13:25.299+00:00'", {5}),
        ("UPDATE jobs SET until = 1700000005", {5}),
        ("UPDATE jobs SET until = 1700000010300", {10}),
        ("UPDATE jobs SET owner = NULL WHERE claimed_at < 1699999992.299", {8}),
        ("UPDATE jobs SET owner = NULL WHERE claimed_at < 1700000000.299 - 4", {4}),
        ("UPDATE jobs SET until = now() + make_interval(secs => 6)", {6}),
        ("UPDATE jobs SET created_at = '2023-11-14 22:13:10', updated_at = 1700000000", set()),
        ("UPDATE accounts SET cents = 1800000000", set()),
    ],
)
def test_leases_of_a_statement(text, seconds):
    assert leases_s(step(text), NOW_S) == seconds
