"""Policies bind the application, but neither its migrations nor the test."""

from contextlib import closing

import psycopg
import pytest

from stormcellar import Node, Postgres, Service
from tests.support.servers import running

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "postgres")]
SCHEMA = """
CREATE TABLE notes AS SELECT generate_series(1, 600) AS id; ALTER TABLE notes ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON notes USING (id = 1);
CREATE ROLE auditor; GRANT SELECT ON notes TO auditor; CREATE POLICY audit ON notes TO auditor USING (true);
"""


@pytest.mark.parametrize(("superuser", "seen"), [(False, 1), (True, 600)])
def test_forced_policy_binds_application(superuser, seen):
    server = Postgres(user="Notes-app", database="notes", password="it's\\", superuser=superuser)
    service = Service({"app": ["app", "{port}"], "db": server}, env={"URL": "{db_url}"})
    with running(server) as node, psycopg.connect(server.url(node), autocommit=True) as application:
        nodes = [Node("app", "", 0), node]
        application.execute(SCHEMA + "ALTER TABLE notes FORCE ROW LEVEL SECURITY")
        service.once(nodes)
        assert service.environment(nodes[0], nodes)["URL"] == server.url(node)
        with closing(server.state(node)) as state:
            before = state.read()
            assert application.execute("DELETE FROM notes").rowcount == seen
            state.restore(before)
        url = service.scenario_values(nodes[0], nodes)["db_url"]
        assert service.client_environment(nodes[0], nodes)["URL"] == url
        with psycopg.connect(url) as test:
            assert test.execute("TABLE notes").rowcount == 600
        application.execute("SET ROLE auditor")
        assert application.execute("TABLE notes").rowcount == 600
