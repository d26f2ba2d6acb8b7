"""A read is repeated while a migration changes the schema."""

import pytest

from stormcellar.harness.statements.datastores import patience
from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.mysql.client import MySQLError
from stormcellar.harness.statements.datastores.postgres.client import ServerError


@pytest.mark.parametrize("error", [MySQLError("no such table", 1146), ServerError("no such table", "42P01")])
def test_changing_schema_is_read_again(error, monkeypatch):
    monkeypatch.setattr(patience.time, "sleep", lambda _: None)

    def read_after(failures):
        errors = [error] * failures

        def read():
            if errors:
                raise errors.pop()
            return "contents"

        return patience.Patience("db", 20, lambda: None).complete(read)

    assert read_after(5) == "contents"
    with pytest.raises(NotRestorable, match="no such table"):
        read_after(100)
