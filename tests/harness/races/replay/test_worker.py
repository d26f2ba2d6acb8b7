import pytest

from stormcellar.harness.races.replay.worker import _sqlstate


@pytest.mark.parametrize(
    "arguments",
    [[{"S": "ERROR", "C": "23505"}], [1062, "Duplicate entry"], ["UNIQUE constraint failed: teams.name"]],
    ids=["pg8000", "MySQL", "SQLite"],
)
def test_duplicate_has_one_code(arguments):
    assert _sqlstate(Exception(*arguments)) == "23505"
