"""Views and services of SQLAlchemy. With BUG=1, each of them loses updates."""

import os
from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException
from flask import Flask
from flask.globals import app_ctx
from sqlalchemy import orm

LOCK = not os.environ["BUG"] or None
flask, fastapi = Flask(__name__), FastAPI()
scoped = orm.scoped_session(orm.sessionmaker(autoflush=False), lambda: app_ctx._get_current_object())
flask.teardown_appcontext(lambda _: scoped.remove())


class Base(orm.DeclarativeBase):
    pass


class Member(Base):
    __tablename__ = "members"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    visits: orm.Mapped[int] = orm.mapped_column(default=0)
    points: orm.Mapped[int] = orm.mapped_column(default=0)


class Door(Base):
    __tablename__ = "doors"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    is_open: orm.Mapped[bool] = orm.mapped_column(default=False)


def logged_in():
    raise RuntimeError("the tests must replace this")


def get_session():
    raise RuntimeError("the tests must override this")


@flask.post("/visit")
def visit():
    member = logged_in()
    if not scoped.get(Door, 1).is_open:
        return "closed", 403
    scoped.refresh(member, with_for_update=LOCK)
    member.visits += 1
    scoped.commit()
    return ""


@fastapi.post("/reward")
async def reward(session: Annotated[object, Depends(get_session)]):
    member = logged_in()
    if member.visits or not (await session.get(Door, 1)).is_open:
        raise HTTPException(403)
    if LOCK:
        await session.refresh(member, with_for_update=True)
    member.points += 1
    await session.flush()


def add_points(session, id, commits):
    """Never takes a lock."""
    session.get(Member, id).points += 1
    session.flush()
    if commits:
        session.commit()
