"""Tests that share their session and its instances with the application."""

import asyncio
import os

import club
import httpx
import pytest
from sqlalchemy import create_engine, orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine


@pytest.fixture
def engine():
    engine = create_engine("sqlite://")
    club.Base.metadata.create_all(engine)
    return engine


def test_scoped_visit(engine, monkeypatch):
    """The request gets an instance of the test's scoped session, and flushes a change of the test."""
    with club.flask.app_context():
        session = club.scoped(bind=engine)
        session.add_all([member := club.Member(id=1), door := club.Door(id=1)])
        session.commit()
        door.is_open = True
        monkeypatch.setattr(club, "logged_in", lambda: member)
        assert club.flask.test_client().post("/visit").status_code == 200


def test_dry_run(engine):
    """With BUG=1, it is no dry run, because its caller commits."""
    with orm.Session(engine) as session:
        session.add(club.Member(id=1))
        session.commit()
        club.add_points(session, 1, commits=False)
        if os.environ["BUG"]:
            session.commit()


def test_async_reward(monkeypatch):
    """The same for an asynchronous session, which cannot load an attribute on demand."""

    async def send():
        engine = create_async_engine(os.environ["URL"])
        async with engine.connect() as connection:
            await connection.run_sync(club.Base.metadata.create_all)
            session = AsyncSession(connection, expire_on_commit=False)
            session.add_all([member := club.Member(id=1), door := club.Door(id=1)])
            await session.commit()
            door.is_open = True
            monkeypatch.setattr(club, "logged_in", lambda: member)
            club.fastapi.dependency_overrides[club.get_session] = lambda: session
            return await httpx.AsyncClient(transport=httpx.ASGITransport(club.fastapi)).post(
                "http://app/reward"
            )

    assert asyncio.run(send()).is_success
