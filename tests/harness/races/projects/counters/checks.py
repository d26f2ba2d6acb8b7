import asyncio

import apps
import httpx
import pytest
from sqlalchemy import StaticPool, create_engine, event
from sqlalchemy.orm import Session
from starlette.testclient import TestClient

engine = create_engine("sqlite://", poolclass=StaticPool, connect_args={"check_same_thread": False})
event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))


@event.listens_for(engine, "connect")
def set_up_sqlite(connection, _):
    connection.isolation_level = None
    connection.execute("PRAGMA foreign_keys = ON")


@pytest.fixture(autouse=True)
def rolled_back():
    """Not even the tables are committed."""
    with engine.connect() as connection:
        connection.begin()
        apps.Base.metadata.create_all(connection)
        joined = {"bind": connection, "join_transaction_mode": "create_savepoint"}
        apps.scoped.configure(**joined)
        with Session(**joined) as session:
            session.add(counter := apps.Counter())
            session.commit()
            apps.fastapi.dependency_overrides[apps.get_session] = lambda: session
            yield
            assert counter.value == 1


def test_flask():
    with apps.flask.app_context(), apps.flask.test_client() as client:
        assert client.post("/flask/1").status_code == 200


def test_wsgi():
    assert httpx.Client(transport=httpx.WSGITransport(apps.flask)).post("http://app/wsgi/1").is_success


def test_starlette():
    with TestClient(apps.fastapi) as client:
        assert client.post("/starlette/1", json={"a": 1}).json() == {"a": 1}


def test_asgi():
    client = httpx.AsyncClient(transport=httpx.ASGITransport(apps.fastapi))
    assert asyncio.run(client.post("http://app/asgi/1", json={})).is_success
