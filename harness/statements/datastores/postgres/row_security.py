"""Lets the policies of row-level security apply to the application, which they never do to a superuser.

The login of `Postgres()` is a superuser, because migrations often need one. If they have made a policy that
would bind an ordinary owner, that role becomes an ordinary one once the service has started. The test and
the harness then use a second superuser.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Final

from stormcellar.harness.statements.datastores.postgres.client import (
    Login,
    PostgresClient,
    identifier,
    quoted,
)

ADMIN: Final = "stormcellar_admin"
_POLICIES: Final = "base/*/3256"
"""The file of `pg_policy` in each database."""


def creation(password: str) -> str:
    """One line that makes the second superuser."""
    return (
        f"SET password_encryption = md5; CREATE ROLE {ADMIN} SUPERUSER LOGIN NOINHERIT "
        f"PASSWORD {quoted(password)}; GRANT {ADMIN} TO CURRENT_USER"
    )


def has_policies(data: str) -> bool:
    """Looks into the data directory, so that a service without policies is spared a connection."""
    return any(file.stat().st_size for file in Path(data).glob(_POLICIES))


def enforce(login: Login, user: str) -> None:
    """The `user` may still use every table, and change to every role. It reaches those roles through
    `ADMIN`, which inherits nothing, so their policies do not become its own. Raises OSError and
    `NotRestorable`."""
    role = f"{quoted(identifier(user))}::regrole"
    with closing(PostgresClient(login)) as client:
        client.run(
            f"INSERT INTO pg_db_role_setting SELECT setdatabase, '{ADMIN}'::regrole, setconfig "
            f"FROM pg_db_role_setting WHERE setrole = {role}"
        )
        databases = client.texts("SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate")
        if not any(_binds(login._replace(database=name), role) for [name] in databases):
            return
        others = (
            f"SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_' AND NOT pg_has_role(oid, {role}, 'MEMBER')"
        )
        statements = [f"GRANT {identifier(name)} TO {ADMIN}" for [name] in client.texts(others)]
        statements.append(f"GRANT pg_read_all_data, pg_write_all_data, pg_monitor TO {identifier(user)}")
        # ALTER ROLE refuses this for the role that initdb has made.
        statements.append(f"UPDATE pg_authid SET rolsuper = false, rolbypassrls = false WHERE oid = {role}")
        client.run("; ".join(statements))


def _binds(login: Login, role: str) -> bool:
    tables = f"SELECT 1 FROM pg_class WHERE relrowsecurity AND (relforcerowsecurity OR relowner != {role})"
    with closing(PostgresClient(login)) as client:
        return bool(client.texts(tables))
